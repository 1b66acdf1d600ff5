//! A move away from leasehold that is abandoned after its cut.

use serde_json::json;

use super::history::History;
use super::page::Section;
use super::site::Site;
use crate::processes::secs;

#[tokio::test]
async fn staying_after_a_cut_counts_each_record_once() {
    let mut site = Site::start().await;
    let history = History::of(&site);
    // The rewind reaches the record that arrived a minute before the cut.
    let cut = history.hours_ago(2) + secs(60);
    let unix_time = (cut.as_millis() / 1_000).to_string();
    let filter = |condition: &str| format!(r#"{{"approximateArrivalTimestamp": {condition}}}"#);

    site.set("LEASEHOLD_FILTER", filter(&format!(r#"[{{"numeric": ["<", {unix_time}]}}]"#)));
    site.write(json!({ "key": "counted", "value": 1, "hours_ago": 2 })).await;
    site.write(json!({ "key": "dropped", "value": 1, "hours_ago": 1 })).await;
    site.tick().await;
    assert_eq!(Vec::from_iter(site.handled().copy.into_keys()), ["counted"]);
    site.agreeing("pause --wait", 0).await;
    site.write(json!({ "key": "unread", "value": 1, "hours_ago": 0 })).await;

    let steps = Section::of("guides/leaving", "Stay after all")
        .replace("1796127600", &unix_time)
        .replace("2026-12-01T12:15:00Z", &(cut - secs(300)).to_string());
    site.set("LEASEHOLD_FILTER", filter(steps.step(2).code()));
    for command in steps.commands() {
        site.agreeing(&command, 0).await;
    }
    site.tick_and_assert_right().await;
}
