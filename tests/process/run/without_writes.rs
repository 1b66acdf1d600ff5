//! A Rust handler that returns `()` and writes by itself, while transactions are still on.

use leasehold_testkit::runtime::Invocation;

use super::ledger;
use super::*;

const TABLES: &str = "LEASEHOLD_TRANSACTION_TABLES";
const REMEDY: &str =
    "give LEASEHOLD_TRANSACTION_TABLES (the stack's TransactionTables) an empty value";

/// The records `tea` and `coffee`, and the settings of a generated project.
async fn with_transactions() -> Laptop {
    let (mut laptop, _) = Laptop::with_records(&["tea", "coffee"]).await;
    laptop.world.dynamo.create_table("counts", "id", None).await;
    let ledger = laptop.path("ledger");
    laptop.set([(TABLES, "counts"), ("LEDGER", ledger.to_str().unwrap())]);
    laptop
}

#[tokio::test]
async fn function_fails_before_the_first_call() {
    ledger::serve_if_program().await;
    let mut laptop = with_transactions().await;

    let function = ledger::function(&laptop).spawn().await;
    let outcome = function.invoke(Invocation::default()).await;
    assert_eq!(laptop.read("ledger"), "", "{outcome:?}");
    let error = outcome.unwrap_err();
    assert_eq!(error.error_type, "Configuration");
    assert_has(&error.message, REMEDY);

    laptop.set([(TABLES, "")]);
    ledger::function(&laptop).spawn().await.invoke(Invocation::default()).await.unwrap();
    assert_eq!(laptop.read("ledger"), "tea\ncoffee\n");
}

#[tokio::test]
async fn run_does_not_call_it_and_gives_no_record_up() {
    ledger::serve_if_program().await;
    let mut laptop = with_transactions().await;
    laptop.set(NO_RETRIES);

    for options in ["--in-memory", ""] {
        let tool = Running::start(ledger::command(&laptop, &format!("{FOLLOW} {options}")));
        let has_ended =
            async || tool.texts().concat().contains(REMEDY) || !laptop.read("ledger").is_empty();
        until("the refusal", has_ended).await;
        assert_eq!(laptop.read("ledger"), "", "{options}");
        assert!(kill("TERM", tool.pid()));
        tool.prints("0 records handled, 0 given up").await;
    }

    laptop.set([(TABLES, "")]);
    Running::start(ledger::command(&laptop, DRAIN)).ends(0).await;
    assert_eq!(laptop.read("ledger"), "tea\ncoffee\n");
}

#[tokio::test]
async fn redrive_does_not_call_it() {
    ledger::serve_if_program().await;
    let mut laptop = with_transactions().await;
    laptop.set(NO_RETRIES.into_iter().chain([(TABLES, "")]));
    let trial = format!("{DRAIN} --in-memory --on-failure failed");
    laptop.start(&trial, "cat >/dev/null; exit 1").ends(0).await;
    let redrive = "redrive --from failed --apply --yes";

    laptop.set([(TABLES, "counts")]);
    let [_, error] = Running::start(ledger::command(&laptop, redrive)).ends(1).await;
    assert_eq!(laptop.read("ledger"), "");
    assert_has(&error, REMEDY);

    laptop.set([(TABLES, "")]);
    Running::start(ledger::command(&laptop, redrive)).ends(0).await;
    assert_eq!(laptop.read("ledger"), "tea\ncoffee\n");
}
