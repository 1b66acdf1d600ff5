//! The archive's redrive, which stores each record by itself.

use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::within;

use super::site::{Site, example, run};
use crate::processes::{count, secs};

const REFUSAL: &str = "this handler cannot return writes";

/// A site whose bucket has one failed batch, with four valid records.
async fn site_with_a_failed_batch(name: &str) -> Site {
    let mut site = Site::open(name).await;
    site.put(4, 10).await;
    let failing = "run --no-follow --retries 0 -- false";
    site.window = 0;
    site.tool(&Vec::from_iter(failing.split(' '))).await;
    assert_eq!(site.keys("leasehold/").await.len(), 1);
    site.s3_proxy.reset_counts();
    site
}

async fn redrive(site: &Site, code: i32) -> String {
    let options = ["redrive", "--apply", "--out-of-order", "--runtime", "--", &example("archive")];
    site.tool_exits(&options, code).await
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archives_redrive_continues_at_the_record_that_failed() {
    let site = site_with_a_failed_batch("continues").await;
    let denied = Error::new(403, "AccessDenied", "not now");
    let denial = site.s3_proxy.rule(Rule::on("PUT").nth(3).answer(denied));
    redrive(&site, 0).await;

    site.assert_exact().await;
    assert_eq!((denial.hits(), site.s3_proxy.count("PUT")), (1, 5), "only that record repeats");
    assert!(site.keys("leasehold/").await.is_empty());
}

/// With transactions, the archive would write by itself, and do so again at each retry.
#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_is_refused_with_transactions() {
    let mut site = site_with_a_failed_batch("transactions").await;
    site.world.dynamo.create_table("counts", "id", None).await;
    site.transaction_tables = "counts";
    site.put(1, 10).await;

    let reader = site.reader().spawn().await;
    let refused = within("the run", reader.invoke(Invocation::default().within(secs(600)))).await;
    assert!(refused.as_ref().is_err_and(|error| error.message.contains(REFUSAL)), "{refused:?}");
    let printed = redrive(&site, 1).await;
    assert!(printed.contains(REFUSAL), "{printed}");
    assert_eq!(site.s3_proxy.count("PUT"), 0);

    site.transaction_tables = "";
    site.window = 900;
    site.split().await;
    assert_eq!(count(&run(&site.reader().spawn().await).await, "records"), 1);
    redrive(&site, 0).await;
    site.assert_exact().await;
}
