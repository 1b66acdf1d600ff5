//! A repair with a local copy of a Rust handler, which gets the shell's variables and not the function's
//! (§risks-need-consent).

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::terminal;
use serde_json::json;

use super::ledger::{self, DEFAULT_LEDGER};
use super::trial::deploy;
use super::*;
use crate::moto_destinations::queue;

const WARNING: &str = "this shell's variables instead of the function's";

/// The function's `LEDGER`.
const REAL_LEDGER: &str = "real-ledger";
const SECRET: &str = "production-secret";
const HANDLERS_VARIABLES: [(&str, &str); 2] = [("LEDGER", REAL_LEDGER), ("API_TOKEN", SECRET)];

/// Deploys a reader with its own handler, which has `HANDLERS_VARIABLES` and these `settings`.
async fn deploy_own_handler(laptop: &mut Laptop, mut settings: Value) {
    settings["LEASEHOLD_HANDLER"] = Value::Null;
    settings["RUST_LOG"] = "info".into();
    for (name, value) in HANDLERS_VARIABLES {
        settings[name] = value.into();
    }
    deploy(laptop, settings).await;
}

fn ledgers(laptop: &Laptop) -> [String; 2] {
    [REAL_LEDGER, DEFAULT_LEDGER].map(|name| laptop.read(name))
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_keeps_its_message_until_the_operator_agrees() {
    ledger::serve_if_program().await;
    let (mut laptop, _) = Laptop::with_records(&["tea"]).await;
    let queue = queue("function-variables").await;
    deploy_own_handler(&mut laptop, json!({ "LEASEHOLD_ON_FAILURE": queue.arn })).await;
    laptop.set([("AWS_ENDPOINT_URL_SQS", Moto::shared().url())]);
    let rejecting =
        ledger::function(&laptop).envs([("REJECT", "1"), ("LEASEHOLD_ON_FAILURE", &queue.arn)]);
    let summary = rejecting.spawn().await.invoke(Invocation::default()).await.unwrap();
    assert_eq!(summary["given_up"], 1, "{summary}");
    let redrive = "--function reader redrive --apply --out-of-order";

    // Equal values prove nothing, because a variable that only the shell has can redirect the writes too.
    laptop.set(HANDLERS_VARIABLES);
    let refused = leasehold_testkit::wait::output(ledger::command(&laptop, redrive)).await;
    let printed = String::from_utf8([refused.stdout, refused.stderr].concat()).unwrap();
    assert_eq!(ledgers(&laptop), ["", ""], "{printed}");
    assert_eq!(refused.status.code(), Some(5), "{printed}");
    assert_has(&printed, WARNING);
    assert_has(&printed, "leave out --runtime");
    for value in [REAL_LEDGER, SECRET] {
        assert!(!printed.contains(value), "{printed}");
    }

    Running::start(ledger::command(&laptop, &format!("{redrive} --yes"))).ends(0).await;
    assert_eq!(ledgers(&laptop), ["tea\n", ""]);
    assert_eq!(queue.bodies().await, [""; 0]);
}

/// A laptop with the file `failed`, whose batch has the record `tea`.
async fn with_failed_batch() -> Laptop {
    let (mut laptop, _) = Laptop::with_records(&["tea"]).await;
    laptop.set(NO_RETRIES);
    let trial = format!("{DRAIN} --in-memory --on-failure failed");
    laptop.start(&trial, "cat >/dev/null; exit 1").ends(0).await;
    laptop
}

const FROM_FILE: &str = "--function reader redrive --from failed --apply";

#[tokio::test]
async fn accepted_redrive_does_not_copy_the_variables() {
    ledger::serve_if_program().await;
    let mut laptop = with_failed_batch().await;
    deploy_own_handler(&mut laptop, json!({})).await;

    let declined = terminal::run(ledger::command(&laptop, FROM_FILE), terminal::decline).await;
    assert_eq!(ledgers(&laptop), ["", ""], "{declined:#?}");
    assert_eq!((declined.code, declined.questions().len()), (Some(5), 1), "{declined:#?}");
    assert_has(&declined.screen, WARNING);

    let accepted = terminal::run(ledger::command(&laptop, FROM_FILE), terminal::agree).await;
    assert_eq!((accepted.code, accepted.questions().len()), (Some(0), 1), "{accepted:#?}");
    assert_eq!(ledgers(&laptop), ["", "tea\n"]);
}

#[tokio::test]
async fn trial_script_and_ready_made_reader_give_no_such_warning() {
    ledger::serve_if_program().await;
    let mut laptop = with_failed_batch().await;
    deploy_own_handler(&mut laptop, json!({})).await;

    let trial = ledger::command(&laptop, "--function reader run --in-memory --no-follow --yes");
    let [_, printed] = Running::start(trial).ends(0).await;
    assert!(!printed.contains(WARNING), "{printed}");
    assert_eq!(ledgers(&laptop), ["", "tea\n"]);

    // A script is not the reader's handler, so it has other variables anyway.
    std::fs::copy(laptop.path("failed"), laptop.path("copy")).unwrap();
    let script = laptop.start("--function reader redrive --from copy --apply", "cat >event");
    let [_, printed] = script.ends(0).await;
    assert!(!printed.contains(WARNING), "{printed}");

    // This reader invokes a handler function, whose variables are not the reader's.
    deploy(&mut laptop, json!({ "HTTPS_PROXY": "http://127.0.0.1:1" })).await;
    let [_, printed] = Running::start(ledger::command(&laptop, FROM_FILE)).ends(0).await;
    assert!(!printed.contains(WARNING), "{printed}");
    assert_eq!(ledgers(&laptop), ["", "tea\ntea\n"]);
}

#[tokio::test]
async fn backfill_changes_nothing_until_the_operator_agrees() {
    ledger::serve_if_program().await;
    let mut laptop = Laptop::on_table().await;
    let item = [("id".to_owned(), AttributeValue::S("tea".into()))].into();
    laptop.world.dynamo.put_items("orders", &[item]).await;
    deploy_own_handler(&mut laptop, json!({ "LEASEHOLD_STREAMS": "dynamodb:orders" })).await;
    // The item must be older than the backfill's position.
    tokio::time::sleep(processes::secs(3)).await;
    let backfill = "--function reader backfill --margin 1";
    let apply = format!("{backfill} --apply");

    let refused = leasehold_testkit::wait::output(ledger::command(&laptop, &apply)).await;
    let printed = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(ledgers(&laptop), ["", ""], "{printed}");
    assert_eq!(refused.status.code(), Some(5), "{printed}");
    assert_has(&printed, WARNING);
    assert!(laptop.world.dynamo.rows(TABLE).await.is_empty(), "the stream was paused");

    // Users empty their view after the dry run, so that must warn too.
    let [_, printed] = Running::start(ledger::command(&laptop, backfill)).ends(0).await;
    assert_has(&printed, WARNING);

    laptop.set(HANDLERS_VARIABLES);
    Running::start(ledger::command(&laptop, &format!("{apply} --yes"))).ends(0).await;
    let [real, default] = ledgers(&laptop);
    assert!(real.lines().count() == 1 && real.contains("tea"), "{real}");
    assert_eq!(default, "");
}
