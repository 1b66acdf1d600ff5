//! A window that stays open through an upgrade or a rollback.

use super::site::{Site, example, run};

#[tokio::test]
#[ignore = "needs an earlier release, moto and DuckDB: make upgrade"]
async fn each_release_finishes_the_others_open_window() {
    let old =
        std::env::var("OLD_ARCHIVE").expect("OLD_ARCHIVE names the earlier release's archive");
    let new = example("archive");
    for (name, [first, second]) in [("upgrade", [&old, &new]), ("rollback", [&new, &old])] {
        let mut site = Site::open(name).await;
        site.until_a_window_has_time().await;
        site.put(5, 10).await;
        run(&site.reader_of(first).env("LEASEHOLD_BATCH_SIZE", "2").spawn().await).await;
        assert_eq!((site.keys("parts/").await.len(), site.keys("data/").await.len()), (3, 0));

        site.put(5, 10).await;
        site.split().await;
        run(&site.reader_of(second).env("LEASEHOLD_BATCH_SIZE", "2").spawn().await).await;
        assert_eq!(site.keys("data/").await.len(), 1, "{name}");
        assert_eq!(site.archived().await, Vec::from_iter(0..10), "{name}");
    }
}
