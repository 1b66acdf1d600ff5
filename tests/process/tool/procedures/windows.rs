//! *Compute a window again* with the Python example, after the first wrong window has expired.

use std::collections::BTreeMap;

use leasehold::time::Timestamp;
use leasehold_testkit::{child, wait};
use serde_json::{Value, json};

use super::history::{History, Objection};
use super::operator::{EXPIRED, follow};
use super::page::Section;
use super::parked::assert_has;
use super::python::{INTERPRETER, Python, example};
use super::site::Site;
use crate::processes::{STREAM, TABLE};
use crate::tool::SHARD;

const RESULTS: &str = "results";
const REGION: (&str, &str) = ("AWS_DEFAULT_REGION", "eu-west-1");
const SCRIPT: &str = "python-windows/results.py";

struct Page {
    path: &'static str,
    /// The start, as the page's commands give it.
    start: &'static str,
    /// Words of the line that deletes the results.
    deletion: &'static str,
}

const GUIDE: Page = Page {
    path: "guides/windows",
    start: "2026-05-04T12:05:00Z",
    deletion: "delete your stored results",
};
const README: Page =
    Page { path: "../examples/python-windows/README", start: "\"$start\"", deletion: SCRIPT };

async fn compute_again(site: &Site, page: &Page, start: Timestamp) -> Result<(), String> {
    let steps = Section::of(page.path, "Compute a window again");
    let steps = steps.replace(page.start, &start.to_string());
    let delete = async |line: &str| {
        let arguments = match line.split_once(SCRIPT) {
            Some((_, printed)) => printed.trim_end_matches("&&").replace("TABLE", RESULTS),
            None => format!("{RESULTS} {start} {SHARD}"),
        };
        let mut script = child::command(INTERPRETER);
        script.envs(site.world.env(STREAM, TABLE)).envs([REGION]);
        script.arg(example(SCRIPT)).args(arguments.split_whitespace());
        let output = wait::output(script).await;
        assert!(output.status.success(), "{output:?}");
    };
    follow(site, &steps, page.deletion, delete).await
}

/// The sum of each window's stored results, oldest first.
async fn cents_by_window(site: &Site) -> Vec<u64> {
    let items = site.world.dynamo.items(RESULTS).await;
    let mut windows = BTreeMap::<_, u64>::new();
    for item in &items {
        let (start, _first) = item["result"].as_s().unwrap().split_once(' ').unwrap();
        let totals: Value = serde_json::from_str(item["totals"].as_s().unwrap()).unwrap();
        *windows.entry(start).or_default() += totals["tea"].as_u64().unwrap();
    }
    windows.into_values().collect()
}

async fn repair_late(page: &Page, objection: Objection) {
    let mut site = Site::start().await;
    let history = History::of(&site);
    site.world.dynamo.create_table(RESULTS, "shard", Some("result")).await;
    let handler = example("python-windows/totals.py");
    let _python = Python::deploy(&mut site, &handler, &[("RESULTS_TABLE", RESULTS), REGION]).await;
    site.set("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", 60);

    // A wrong filter drops each window's first sale, so a corrected result has another key.
    site.set("LEASEHOLD_FILTER", r#"{"data":{"key":["second"]}}"#);
    for hours in [30, 2] {
        for (key, cents) in [("first", 1), ("second", 10)] {
            let sale = json!({ "key": key, "product": "tea", "cents": cents, "hours_ago": hours });
            site.write(sale).await;
        }
    }
    site.write(json!({ "key": "ends the last window", "hours_ago": 1 })).await;
    site.tick().await;
    assert_eq!(cents_by_window(&site).await, [10, 10]);
    history.expire(&site, objection).await;
    site.set("LEASEHOLD_FILTER", r#"{"data":{"key":["first","second"]}}"#);

    let outcome = compute_again(&site, page, history.hours_ago(30)).await;
    assert_eq!(cents_by_window(&site).await, [10, 10], "{objection:?}");
    assert_has(&outcome.unwrap_err(), &[EXPIRED]);

    compute_again(&site, page, history.hours_ago(2)).await.unwrap();
    site.tick().await;
    assert_eq!(cents_by_window(&site).await, [10, 11], "{objection:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn guide_keeps_the_results_of_expired_windows() {
    tokio::join!(
        Box::pin(repair_late(&GUIDE, Objection::Refusal)),
        Box::pin(repair_late(&GUIDE, Objection::Warning))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn readme_keeps_the_results_of_expired_windows() {
    tokio::join!(
        Box::pin(repair_late(&README, Objection::Refusal)),
        Box::pin(repair_late(&README, Objection::Warning))
    );
}
