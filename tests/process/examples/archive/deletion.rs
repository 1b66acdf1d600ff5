//! What `delete_from.py` says before a deletion that cannot be undone.

use aws_sdk_s3::types::VersioningConfiguration;
use leasehold::time::Timestamp;

use super::site::{Site, run};
use crate::processes::now_ms;

const WARNING: &str = "a deletion cannot be undone";

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn deletion_warns_unless_the_bucket_is_versioned() {
    let mut site = Site::open("versioning").await;
    let start = Timestamp::from_secs(now_ms() / 900_000 * 900).to_string();
    site.put(1, 10).await;
    site.split().await;
    run(&site.reader().spawn().await).await;
    let keys = site.keys("data/").await;
    assert_eq!(keys.len(), 1);

    // The bucket keeps no versions yet.
    let printed = site.delete_declining(&start, 5).await;
    assert!(printed.contains(WARNING) && printed.contains("Nothing was deleted"), "{printed}");
    assert_eq!(site.keys("data/").await, keys);

    let set_versioning = async |status: &str| {
        let versioning = VersioningConfiguration::builder().status(status.into()).build();
        let request = site.s3.put_bucket_versioning().bucket(&site.bucket);
        request.versioning_configuration(versioning).send().await.unwrap();
    };
    let write_again = async || {
        assert!(site.keys("data/").await.is_empty());
        site.s3.put_object().bucket(&site.bucket).key(&keys[0]).send().await.unwrap();
    };
    site.delete_from(&start, 0).await;
    write_again().await;

    // A script cannot be asked.
    set_versioning("Suspended").await;
    let printed = site.delete_in_a_script(&start, &[], 5).await;
    assert!(printed.contains(WARNING) && printed.contains("needs --yes"), "{printed}");
    assert_eq!(site.keys("data/").await, keys);
    let printed = site.delete_in_a_script(&start, &["--yes"], 0).await;
    assert!(printed.contains(WARNING) && !printed.contains("[y/N]"), "{printed}");
    write_again().await;

    set_versioning("Enabled").await;
    let printed = site.delete_in_a_script(&start, &[], 0).await;
    let [deleted, next_step] = Vec::from_iter(printed.lines())[..] else { panic!("{printed}") };
    assert_eq!(deleted, "Deleted 1 of the objects of orders.");
    let reset = format!("`reset --to {start} --rewind-only --apply`");
    assert!(next_step.contains(&reset) && next_step.contains("MISSING"), "{printed}");

    let printed = site.delete_declining(&start, 0).await;
    assert_eq!(printed, "Deleted 0 of the objects of orders.\n");
}
