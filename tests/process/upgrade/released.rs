//! A row that was released during the wait for a left call has an expiry and no owner (§calls-never-overlap).

use super::*;
use crate::left_calls::site::{Site, Source};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function of an earlier release: make upgrade"]
async fn earlier_release_takes_a_row_released_during_the_wait() {
    let site = Site::start(Source::Kinesis, |_| secs(0)).await;
    let timeout = secs(45);
    site.put("a", 1).await;
    let crashing = site.reader(timeout).spawn().await;
    site.begin_run(&crashing, "crashing", secs(900)).await;
    until("a checkpoint", async || site.row().await.contains_key("checkpoint")).await;
    crashing.kill();
    crashing.wait().await;

    site.put("a", 2).await;
    let waiting = site.reader(timeout).envs([processes::LONG_MARGIN]).spawn().await;
    site.begin_run(&waiting, "waiting", secs(900)).await;
    waiting.terminate();
    waiting.wait().await;
    let row = site.row().await;
    assert!(row.contains_key("lease_expiry") && !row.contains_key("lease_owner"), "{row:?}");
    assert!(!site.has_sent(2));

    let old = site.reader_of(&old_binary("OLD_PROCESSOR"), timeout).spawn().await;
    let once = Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900));
    let summary = old.invoke(once).await.expect("the earlier release's run succeeds");
    assert_eq!(summary["records"], 1, "{summary:#}");
    assert!(site.has_sent(2));
    let output = old.output();
    assert!(output.contains("waiting_for_earlier_call"), "{output}");
    assert!(!output.contains("invalid_row") && !output.contains("attribute_ignored"), "{output}");
    processes::assert_unowned(&site.world).await;
}
