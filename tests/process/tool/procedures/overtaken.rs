//! The order of *Replay*'s steps, while an overtaken record awaits a redrive.

use serde_json::json;

use super::history::{History, Objection};
use super::operator::{EXPIRED, follow};
use super::page::Section;
use super::parked::assert_has;
use super::site::Site;
use crate::moto_destinations::queue;
use crate::processes::secs;

/// `a=1` is given up, and `a=2` overtakes it.
async fn overtake(site: &mut Site, destination: &str, hours_ago: i64) {
    site.go_to_production(&queue(destination).await.arn);
    site.reject(|change| change["value"] == 1);
    for value in [1, 2] {
        site.write(json!({ "key": "a", "value": value, "hours_ago": hours_ago })).await;
    }
    site.tick().await;
    site.reject(|_| false);
    assert_eq!(site.handled().copy["a"], 2);
}

/// Follows *Replay* from a minute before the records of this age.
async fn replay(site: &Site, history: &History, hours_ago: i64) -> Result<(), String> {
    let start = history.hours_ago(hours_ago) - secs(60);
    let steps = Section::of("repairs", "Replay").replace("'2h ago'", &start.to_string());
    follow(site, &steps, "delete the stored", async |_| site.delete_sequence_numbers()).await
}

async fn replay_too_late(objection: Objection) {
    let mut site = Site::start().await;
    let history = History::of(&site);
    overtake(&mut site, &format!("expired-{objection:?}"), 30).await;
    history.expire(&site, objection).await;

    let outcome = replay(&site, &history, 30).await;
    assert_eq!(site.handled().copy["a"], 2, "{objection:?}");
    assert_has(&outcome.unwrap_err(), &[EXPIRED]);

    Section::of("repairs", "If the start has expired").assert_says("no later start helps");
    Section::of("repairs", "Overtaken records").assert_says("drop every record in step 5");
    site.edit_with("/^[0-9]*:/d");
    assert_has(&site.notices("redrive --edit --apply --yes").await, &["DROPS 1 record"]);
    site.notices("resume").await;
    site.write(json!({ "key": "b", "value": 3, "hours_ago": 0 })).await;
    site.tick().await;
    assert_eq!(site.handled().copy, site.written().copy);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn late_replay_stops_before_its_redrive() {
    tokio::join!(
        Box::pin(replay_too_late(Objection::Refusal)),
        Box::pin(replay_too_late(Objection::Warning))
    );
}

/// The replay begins after both records of `a`, so only the stored number protects its value.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn sequence_numbers_outlast_the_redrive() {
    let mut site = Site::start().await;
    let history = History::of(&site);
    site.compare_sequence_numbers();
    overtake(&mut site, "compared-numbers", 30).await;
    site.write(json!({ "key": "b", "value": 3, "hours_ago": 2 })).await;
    site.tick().await;
    history.expire(&site, Objection::Refusal).await;

    replay(&site, &history, 2).await.unwrap();
    site.tick().await;
    assert_eq!(site.handled().copy, site.written().copy);
    assert_eq!(site.handled().totals["b"], 2, "the handler must accept the replayed record");
}
