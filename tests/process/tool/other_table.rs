//! The real function and the tool when another lease table has a stream's checkpoints (§other-table-refused).

use leasehold_testkit::function::Function;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::streams::{Options, Streams};
use leasehold_testkit::wait::until;
use serde_json::json;

use super::changed_namespace::{command_after, deploy};
use super::emptied_table::{Noting, catch_up};
use super::fixture::{self, Fixture};
use super::procedures::page::Section;
use crate::processes::{LONG_MARGIN, STREAM, example_binary, final_output, number, secs};

const TABLE: &str = "LEASEHOLD_TABLE";
const STREAMS: &str = "LEASEHOLD_STREAMS";
const OLD: &str = "old-reader-LeaseTable-1A2B3C";
const NEW: &str = "new-reader-LeaseTable-4D5E6F";
const REFUSAL: &str = "ANOTHER lease table";
const TO_CONTINUE: &str = "has not read the stream since";

async fn give_new_table(site: &mut Fixture, table: &str) {
    site.world.dynamo.create_lease_table(table).await;
    site.set(TABLE, table);
}

/// A reader with the table [`OLD`], which has made one run.
async fn old_stack(settings: &[(&str, &str)]) -> Noting {
    let mut site = Noting::start().await;
    settings.iter().for_each(|(name, value)| site.set(name, value));
    give_new_table(&mut site, OLD).await;
    deploy(&mut site).await;
    site
}

/// A reader with the empty table [`NEW`]. Its predecessor has handled one record, and left the record "waiting".
async fn renamed_stack(settings: &[(&str, &str)]) -> Noting {
    let mut site = old_stack(settings).await;
    site.put_record("handled", "{}").await;
    site.tick().await;
    assert_eq!(site.take_handled(), ["handled"]);
    site.put_before_latest(["waiting"]).await;
    give_new_table(&mut site, NEW).await;
    site
}

/// The error of a run in a new process, which must name the old table, and change neither table.
async fn refused_run(site: &Noting) -> String {
    let old_rows = site.world.dynamo.rows(OLD).await;
    let error = catch_up(&site.reader(&[]).await).await.expect_err("the run fails").message;
    assert!(error.contains(REFUSAL) && error.contains(OLD), "{error}");
    assert!(site.world.dynamo.rows(NEW).await.is_empty());
    assert_eq!(site.world.dynamo.rows(OLD).await, old_rows);
    assert!(site.take_handled().is_empty());
    error
}

#[tokio::test]
async fn printed_table_delivers_every_record_once() {
    let mut site = renamed_stack(&[]).await;
    let error = refused_run(&site).await;
    let heading = "A renamed, recreated or copied stack";
    assert!(error.contains(&format!("\"{heading}\" in docs/renamed-stack.md")), "{error}");

    let status = site.scripted("status", 0).await.stdout;
    Section::of("renamed-stack", heading).assert_shows("status", &status);
    let set = command_after(&status, TO_CONTINUE);
    let [on_page] = &Section::of("renamed-stack", "Give the stack its old table").commands()[..]
    else {
        panic!("the section has one command")
    };
    assert_eq!(set, format!("leasehold --function reader {}", on_page.replace("OLD", OLD)));

    // This test has no stack, so it changes the variable itself.
    site.set(TABLE, set.split_once('=').unwrap().1);
    site.tick().await;
    assert_eq!(site.take_handled(), ["waiting"]);
    site.scripted("status --exit-code", 0).await;
}

/// No run has been made with the new table.
#[tokio::test]
async fn status_and_check_give_each_remedy_after_its_condition() {
    // A handler inside the reader goes by the reader's function.
    for handler in ["lambda:worker:live", "count"] {
        let mut site = Noting::start().await;
        site.set("LEASEHOLD_HANDLER", handler);
        if handler == "count" {
            site.unset("LEASEHOLD_TARGET_TIMEOUT_MS");
        }
        give_new_table(&mut site, OLD).await;
        deploy(&mut site).await;
        give_new_table(&mut site, NEW).await;

        let status = site.scripted("status --exit-code --json", 6).await.json();
        let [problem] = &status["problems"].as_array().unwrap()[..] else { panic!("{status}") };
        assert_eq!(problem["kind"], "settings");
        let check = site.scripted("check", 5).await.stderr;
        for text in [problem["message"].as_str().unwrap(), &check] {
            for (condition, remedy) in [
                ("still reads this stream, delete one", "set --wait Namespace=NAME".to_owned()),
                (TO_CONTINUE, format!("set --wait ExistingLeaseTable={OLD}")),
                (
                    "this stream, and you want to start afresh",
                    "reset --to latest --apply".to_owned(),
                ),
            ] {
                assert_eq!(
                    command_after(text, condition),
                    format!("leasehold --function reader {remedy}")
                );
            }
        }
    }
}

#[tokio::test]
async fn printed_reset_starts_afresh() {
    let site = renamed_stack(&[("LEASEHOLD_START_AT", "trim_horizon")]).await;
    refused_run(&site).await;
    let status = site.scripted("status", 0).await.stdout;
    fixture::agreeing(site.shell(command_after(&status, "start afresh")), 0).await;
    site.scripted("check", 0).await;

    site.tick().await;
    assert_eq!(site.take_handled(), ["handled", "waiting"]);
}

#[tokio::test]
async fn stream_that_joins_a_live_reader_continues_as_printed() {
    let mut site = renamed_stack(&[]).await;
    site.world.kinesis.create_stream("refunds", 1).await;
    let kinesis = site.world.kinesis.client();
    let refund = async |key: &str| {
        let request = kinesis.put_record().stream_name("refunds").partition_key(key);
        request.data(b"{}".to_vec().into()).send().await.unwrap();
    };
    site.set(STREAMS, "refunds");
    site.tick().await;

    site.set(STREAMS, "refunds,orders");
    refund("first refund").await;
    let error = catch_up(&site.reader(&[]).await).await.expect_err("the run fails").message;
    assert!(error.contains(REFUSAL), "{error}");
    assert_eq!(site.take_handled(), ["first refund"]);

    // The reader has several streams even if the command selects one.
    let selected = site.scripted("status --stream orders", 0).await.stdout;
    let status = site.scripted("status", 0).await.stdout;
    for text in [&selected, &status] {
        assert_eq!(text.matches(REFUSAL).count(), 1, "{text}");
        assert!(!text.contains(" set "), "{text}");
    }
    for words in [TO_CONTINUE, "and then"] {
        fixture::agreeing(site.shell(command_after(&status, words)), 0).await;
    }
    refund("second refund").await;
    site.tick().await;
    let mut handled = site.take_handled();
    handled.sort();
    assert_eq!(handled, ["second refund", "waiting"]);
}

#[tokio::test]
async fn table_is_found_beside_faulty_tables_and_after_a_throttle() {
    let site = renamed_stack(&[]).await;
    let dynamo = &site.world.dynamo;
    for table in ["a-LeaseTable-denied", "a-LeaseTable-silent"] {
        dynamo.create_lease_table(table).await;
    }
    dynamo.create_table("a-LeaseTable-foreign", "id", None).await;

    let proxy = &site.world.dynamo_proxy;
    let throttle = proxy.rule(Rule::on("ListTables").times(5).answer(Error::throttled_dynamo()));
    proxy.rule(Rule::on("ListTables").change_request(|request| request["Limit"] = 2.into()));
    proxy.rule(Rule::on("ListTables").change_reply(|reply| {
        if let Some(names) = reply["TableNames"].as_array_mut() {
            names.push("a-LeaseTable-deleted".into());
        }
    }));
    proxy.rule(Rule::on("GetItem").containing("-denied").answer(Error::denied_dynamo("GetItem")));
    let silence = proxy.rule(Rule::on("GetItem").containing("-silent").once().hang());

    let error = refused_run(&site).await;
    assert!(!error.contains("did not answer"), "{error}");
    assert_eq!((throttle.hits(), silence.hits()), (5, 1));
}

/// The record arrives during the search, and the reader starts at `latest`.
#[tokio::test]
async fn first_run_loses_no_record_while_the_listing_fails() {
    let first_run = async |fault: fn(Rule) -> Rule, event: &str| {
        let site = Noting::start().await;
        let listing = site.world.dynamo_proxy.rule(fault(Rule::on("ListTables")));
        let reader = site.reader(&[("LEASEHOLD_MARGIN_MS", "5000")]).await;
        let _ticket = reader.runtime().queue(Invocation::default().within(secs(45)));
        listing.hit(1).await;
        site.put_record("early", "{}").await;
        assert!(reader.printed(event).await, "{}", reader.output());

        until("the handler's call", async || site.target.calls() > 0).await;
        final_output(&reader).await;
        assert_eq!(site.take_handled(), ["early"]);
    };
    tokio::join!(
        Box::pin(first_run(
            |rule| rule.answer(Error::denied_dynamo("ListTables")),
            "table_search_skipped"
        )),
        Box::pin(first_run(
            |rule| rule.answer(Error::throttled_dynamo()),
            "table_search_timed_out"
        )),
        Box::pin(first_run(Rule::hang, "table_search_timed_out")),
    );
}

#[tokio::test]
async fn tool_without_the_permission_reports_an_unread_stream() {
    let site = renamed_stack(&[]).await;
    let denial = Rule::on("ListTables").answer(Error::denied_dynamo("ListTables"));
    site.world.dynamo_proxy.rule(denial);
    let status = site.scripted("status --exit-code", 6).await.stdout;
    assert!(status.contains("NO RUN has read") && !status.contains(REFUSAL), "{status}");
}

#[tokio::test]
async fn local_runs_are_neither_refused_nor_remembered() {
    let mut site = renamed_stack(&[("LEASEHOLD_START_AT", "trim_horizon")]).await;
    site.tick_with(&[("AWS_SAM_LOCAL", "true")]).await;
    assert_eq!(site.take_handled(), ["handled", "waiting"]);
    give_new_table(&mut site, "laptop-LeaseTable").await;
    site.agreeing("run --no-follow -- true", 0).await;

    for table in [NEW, "laptop-LeaseTable"] {
        let row = site.world.dynamo.row(table, STREAM).await.unwrap();
        assert!(row.contains_key("consumption") && !row.contains_key("feeds"), "{row:?}");
    }
}

/// A tutorial that is repeated creates its stream again. Its lease table may be left from the first time.
#[tokio::test]
async fn recreated_stream_is_not_refused() {
    let site = renamed_stack(&[("LEASEHOLD_START_AT", "trim_horizon")]).await;
    let kinesis = site.world.kinesis.client();
    kinesis.delete_stream().stream_name(STREAM).send().await.unwrap();
    let is_gone =
        async || kinesis.describe_stream_summary().stream_name(STREAM).send().await.is_err();
    until("the stream's deletion", is_gone).await;
    site.world.kinesis.create_stream(STREAM, 1).await;
    site.put_record("again", "{}").await;

    site.scripted("check", 0).await;
    site.tick().await;
    assert_eq!(site.take_handled(), ["again"]);
}

#[tokio::test]
async fn tables_stream_is_refused_and_continues_from_copied_positions() {
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    let source = service.enable("orders", 1);
    let mut site = Fixture::start(1).await;
    site.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url());
    site.set(STREAMS, source.stream_arn());
    site.set("LEASEHOLD_HANDLER", "count");
    site.set("LEASEHOLD_START_AT", "trim_horizon");
    let put_and_run = async |site: &Fixture, id: &str| {
        source.put(json!({ "id": { "S": id } }));
        catch_up(&site.reader(&[]).await).await
    };
    give_new_table(&mut site, OLD).await;
    assert_eq!(put_and_run(&site, "a").await.unwrap()["records"], 1);

    give_new_table(&mut site, NEW).await;
    let error = put_and_run(&site, "b").await.expect_err("the run fails").message;
    assert!(error.contains(REFUSAL), "{error}");
    for command in ["positions --table OLD --output old.json", "reset --restore old.json --apply"] {
        site.agreeing(&command.replace("OLD", OLD), 0).await;
    }
    assert_eq!(put_and_run(&site, "c").await.unwrap()["records"], 2);
}

#[tokio::test]
async fn twin_of_a_rust_handler_leaves_the_totals_exact() {
    let mut site = Fixture::start(1).await;
    site.world.dynamo.create_table("balances", "account", None).await;
    site.set("LEASEHOLD_TRANSACTION_TABLES", "balances");
    site.set("LEASEHOLD_START_AT", "trim_horizon");
    let run = async |site: &Fixture, name: &str| {
        let reader = Function::builder(example_binary("balances")).envs(site.tool.0.clone());
        catch_up(&reader.envs([LONG_MARGIN, ("AWS_LAMBDA_FUNCTION_NAME", name)]).spawn().await)
            .await
    };
    site.put_record("alice", r#"{"account": "alice", "amount": 250}"#).await;
    give_new_table(&mut site, OLD).await;
    run(&site, "original").await.unwrap();

    give_new_table(&mut site, NEW).await;
    let error = run(&site, "twin").await.expect_err("the run fails").message;
    assert!(error.contains(REFUSAL), "{error}");
    let balances = site.world.dynamo.items("balances").await;
    assert_eq!(Vec::from_iter(balances.iter().map(|item| number(item, "balance"))), [Some(250)]);

    site.deploy().await;
    let status = site.scripted("status --exit-code", 6).await.stdout;
    assert!(status.contains(REFUSAL), "{status}");
}
