//! A poison record inside a skipped aggregate is repaired through a kept file, during one pause.

use super::*;

const UNPACK: &str = "redrive --from skipped --apply --keep-going --deaggregate --kept kept";

/// The batch has an aggregate, and then some `later` records.
async fn repair(aggregate: &[&str], later: &[&str], newest: &str) {
    let shop = Shop::start(1).await;
    shop.put_aggregate(aggregate).await;
    shop.put(later).await;
    shop.pause_and_skip().await;

    let refusal = shop.scripted("redrive --from skipped --edit --apply", ANY_CODE).await;
    assert_ends(&refusal, 5, "with --deaggregate, `--apply --keep-going` without --edit");
    let unpacked = shop.scripted(UNPACK, 1).await;
    let edited = shop.follow(&unpacked, "correct it", ANY_CODE).await;
    shop.assert_values(newest, &edited);
    assert_ends(&edited, 0, "applied");
    assert!(!shop.scripted("status", 0).await.text().contains("REDRIVE"));
}

#[tokio::test]
async fn poison_record_in_an_aggregate_ends_with_the_newest_values() {
    tokio::join!(
        Box::pin(repair(&["a=1?", "b=1", "a=2"], &[], "a=2 b=1")),
        Box::pin(repair(&["a=1?", "b=1"], &["b=2"], "a=1 b=2")),
    );
}

/// The second poison record is among those that the editor leaves out. The batch's end then passes through an edited
/// file, a saved rest and a second kept file.
#[tokio::test]
async fn editor_shows_only_the_failed_record_of_a_hot_key() {
    let shop = Shop::start(1).await;
    let change = |value| format!("a={value}{}", if [1, 30].contains(&value) { "?" } else { "" });
    shop.put_aggregate(&Vec::from_iter((1..=150).map(change))).await;
    shop.put(&["b=1"]).await;
    shop.pause_and_skip().await;
    let unpacked = shop.scripted(&format!("{UNPACK} --max-failures 2"), 1).await;
    shop.assert_values("b=1", &unpacked);

    let edit = "redrive --from kept --edit --apply --batch-size 10";
    let unordered = shop.scripted(&format!("{edit} --out-of-order"), ANY_CODE).await;
    assert_ends(&unordered, 5, "cannot edit more than 100 records");
    let stopped = shop.scripted(edit, ANY_CODE).await;
    assert_ends(&stopped, 1, "shows only each key's first record");
    shop.assert_values("a=20 b=1", &stopped);

    let kept_again = shop.follow(&stopped, "if a record is wrong", Some(1)).await;
    let edited = shop.follow(&kept_again, "correct it", ANY_CODE).await;
    shop.assert_values("a=150 b=1", &edited);
    assert_ends(&edited, 0, "121 records applied");
}

/// With these `options`, `a=2` overtakes the record that is kept.
async fn overtaken_record_is_refused(options: &str) {
    let shop = Shop::start(1).await;
    shop.put(&["a=1?"]).await;
    shop.put_aggregate(&["a=2"]).await;
    shop.pause_and_skip().await;
    let line = format!("redrive --from skipped --apply --keep-going --kept kept {options}");
    shop.scripted(line.trim_end(), 1).await;

    let edited = shop.scripted("redrive --from kept --edit --apply", ANY_CODE).await;
    shop.assert_values("a=2", &edited);
    assert_ends(&edited, 5, GONE_PAST);
}

#[tokio::test]
async fn kept_file_is_refused_if_its_keys_were_not_held() {
    tokio::join!(
        Box::pin(overtaken_record_is_refused("--deaggregate --out-of-order")),
        // The aggregate stays whole, and hides its key.
        Box::pin(overtaken_record_is_refused("")),
    );
}
