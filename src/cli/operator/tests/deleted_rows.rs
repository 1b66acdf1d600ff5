//! Commands and runs that must not pause a stream for a deleted row (§deleted-row-pauses).

use aws_sdk_dynamodb::types::AttributeValue::{N, S};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::cli::operator::table::TableItem;
use crate::cli::operator::{clean, import, pause};
use crate::lease::rows::read_one;
use crate::{Error, Summary};

/// Makes this `run` on the site's stream until `operate` has ended. Also returns the letters that it has handled.
async fn run_beside(
    site: &Site,
    run: Run,
    operate: impl Future<Output = ()>,
) -> (Result<Summary, Error>, String) {
    let letters = Arc::new(Mutex::new(String::new()));
    let seen = letters.clone();
    let handler = move |batch: Batch| {
        seen.lock().unwrap().extend(batch.iter().map(|record| char::from(record.data[0])));
        std::future::ready(())
    };
    let subscription = Subscription::new("orders").start_at(Position::TrimHorizon).poll(secs(60));
    let broker = Broker::new(site.stream.clone(), TableLink::to(&site.table))
        .clock(site.clock.clone())
        .subscribe(subscription, handler);
    let stop = CancellationToken::new();
    let running = broker.run(run.stopped_by(stop.clone()));
    let operating = async {
        operate.await;
        stop.cancel();
    };
    let (result, ()) = tokio::join!(running, operating);
    (result, letters.lock().unwrap().clone())
}

async fn is_paused(site: &Site) -> bool {
    site.table.read_stream(&site.context.stream_key()).await.unwrap().is_paused()
}

#[seeded::test]
async fn local_run_fails_on_a_deleted_row_and_pauses_nothing() {
    for (is_local, is_watched) in [(true, false), (false, true), (false, false)] {
        for is_holder in [true, false] {
            let site = Site::new(1);
            site.put(0, "a");
            if !is_holder {
                site.take(0, "crashed").await;
            }
            let delete = async {
                sleep(secs(5)).await;
                site.table.delete(&site.key(0));
                sleep(secs(20)).await;
            };
            let run = Run { is_local, is_watched, ..Run::until_stopped() };
            let (result, letters) = run_beside(&site, run, delete).await;

            let error = result.unwrap_err().to_string();
            let is_deployed = !is_local && !is_watched;
            assert!(error.contains("was deleted from the lease table"), "{error}");
            assert_eq!(error.contains("as if it had never been read"), !is_deployed, "{error}");
            assert_eq!(is_paused(&site).await, is_deployed);
            assert_eq!(letters, if is_holder { "a" } else { "" });
            assert_eq!(read_one(&*site.table, &site.key(0)).await, Ok(None));
        }
    }
}

#[seeded::test]
async fn clean_beside_a_run_pauses_nothing() {
    let site = Site::new(1);
    site.put(0, "a");
    site.stream.split(&id(0));
    site.put(1, "b");
    site.put(2, "b");
    assert_eq!(site.run(Position::TrimHorizon).await, "abb");
    // The parent's records have expired by then, and the children's rows show no gap.
    for _ in 0..3 {
        sleep(DAY / 2).await;
        site.run(Position::TrimHorizon).await;
    }

    let cleaning = async {
        // The run has seen the parent's row by then.
        sleep(secs(20)).await;
        site.stream.forget(&id(0));
        let keys = site.table.keys();
        let leftovers = clean::plan(&site.context, &site.survey().await, &keys).await.unwrap();
        let [clean::Leftover { key, kept: None }] = &leftovers[..] else { panic!("{leftovers:?}") };
        site.table.delete(key);
        // Longer than the interval of the scans of finished rows.
        sleep(secs(310)).await;
        site.put(1, "c");
        sleep(secs(70)).await;
    };
    let (result, letters) = run_beside(&site, Run::until_stopped(), cleaning).await;
    result.unwrap();
    assert_eq!((letters.as_str(), is_paused(&site).await), ("c", false));
}

/// The import replaces a row that the run has seen, and the row's lease is taken from its crashed owner.
#[seeded::test]
async fn import_beside_a_waiting_run_pauses_nothing() {
    let site = Site::new(1);
    let imported = site.put(0, "ab");
    site.put(0, "c");
    site.take(0, "crashed").await;
    let item = TableItem::from_iter([
        ("leaseKey".to_owned(), S(id(0))),
        ("checkpoint".to_owned(), S(imported.to_string())),
        ("checkpointSubSequenceNumber".to_owned(), N("0".to_owned())),
    ]);
    let importing = async {
        sleep(secs(1)).await;
        pause::pause(&site.context).await.unwrap();
        sleep(secs(10)).await;
        let survey = site.survey().await;
        let plan = import::plan(&site.context, &survey, "kcl", &[item], None).await.unwrap();
        let moves = plan.moves(&survey, true).unwrap();
        moves::apply(&site.context, &survey, &moves, Unwritten::default()).await.unwrap();
        pause::resume(&site.context, false).await.unwrap();
    };
    let (result, letters) = run_beside(&site, Run::until_stopped(), importing).await;
    result.unwrap();
    assert_eq!((letters.as_str(), is_paused(&site).await), ("", false));
    assert_eq!(site.run(Position::TrimHorizon).await, "c");
}
