//! Windows whose full batches never fit in the handler's timeout (§size-is-no-fault).

use super::*;
use crate::support::with_timeout;

/// A call sets its state first, so one that times out has included all of its records.
#[seeded::test]
async fn each_record_counts_once_in_its_own_window() {
    let site = Site::new(1);
    let windows = [0..330, 330..760].map(|it| Vec::from_iter(it.map(|n| n.to_string())).join(" "));
    for words in &windows {
        site.put(words);
        sleep(secs(60)).await;
    }
    site.stream.split(SHARD);

    let calls = site.calls.clone();
    let handler = move |batch: Batch| {
        let collected = calls.collect(&batch, batch.len(), 0);
        async move {
            sleep(Duration::from_millis(50) * batch.len() as u32).await;
            collected
        }
    };
    let subscription = with_timeout(secs(3)).tumbling_window(secs(60)).bisect_batch_on_error(true);
    let run = Run::lasting(secs(300)).stop_when_caught_up(true);
    site.broker(subscription, handler).run(run).await.unwrap();

    assert_eq!(site.calls.results(), [format!("0: {}", windows[0]), format!("60: {}", windows[1])]);
    let timeouts = site.calls.all().into_iter().filter(|call| call.records.len() > 60).count();
    assert_eq!(timeouts, 2);
}
