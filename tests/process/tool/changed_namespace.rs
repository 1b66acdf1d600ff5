//! The real function and the tool after a change of the namespace (§namespace-change-refused).

use leasehold_testkit::client::{ACCOUNT, REGION};
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::FUNCTION_NAME;
use serde_json::Value;

use super::emptied_table::{Noting, catch_up};
use super::fixture::{self, ANY_CODE};
use super::procedures::page::Section;
use crate::processes::{TABLE, now_ms};

const NAMESPACE: &str = "LEASEHOLD_NAMESPACE";
const REFUSAL: &str = "NAMESPACE has changed";

/// A reader that has made one run. `--function reader` names the function to which its runs belong.
async fn deployed(settings: &[(&str, &str)]) -> Noting {
    let mut site = Noting::start().await;
    settings.iter().for_each(|(name, value)| site.set(name, value));
    deploy(&mut site).await;
    site
}

/// Deploys the reader, and lets it make one run.
pub(super) async fn deploy(site: &mut Noting) {
    site.deploy().await;
    let give_own_arn = |reply: &mut Value| {
        if reply.get("Environment").is_some() {
            let arn = format!("arn:aws:lambda:{REGION}:{ACCOUNT}:function:{FUNCTION_NAME}");
            reply["FunctionArn"] = arn.into();
        }
    };
    site.lambda.rule(Rule::on("GET").change_reply(give_own_arn));
    site.tick().await;
}

/// The error of a run in a new process, which must refuse the stream, and leave the table as it was.
async fn refused_run(site: &Noting) -> String {
    let rows = site.world.dynamo.rows(TABLE).await;
    let error = catch_up(&site.reader(&[]).await).await.expect_err("the run fails").message;
    assert!(error.contains(REFUSAL), "{error}");
    assert_eq!(site.world.dynamo.rows(TABLE).await, rows);
    assert!(site.take_handled().is_empty());
    error
}

/// The first command between backticks that follows these `words`.
pub(super) fn command_after<'a>(text: &'a str, words: &str) -> &'a str {
    let (_, rest) = text.split_once(words).unwrap_or_else(|| panic!("no {words:?} in {text}"));
    rest.split('`').nth(1).unwrap()
}

#[tokio::test]
async fn old_namespace_and_resume_deliver_every_record_once() {
    let mut site = deployed(&[]).await;
    site.scripted("pause", 0).await;
    let records = Vec::from_iter((0..20).map(|number| number.to_string()));
    site.put_before_latest(&records).await;

    site.set(NAMESPACE, "pay");
    let error = refused_run(&site).await;
    assert!(error.contains("remove LEASEHOLD_NAMESPACE"), "{error}");
    assert_eq!(command_after(&error, "SKIPS or REPEATS"), "leasehold reset --to latest --apply");
    // No form of `resume` starts afresh.
    for command in ["pause", "resume", "resume --force"] {
        site.scripted(command, 0).await;
    }
    refused_run(&site).await;

    site.unset(NAMESPACE);
    site.tick().await;
    assert!(site.take_handled().is_empty(), "the stream is still paused");
    site.scripted("resume", 0).await;
    site.tick().await;
    assert_eq!(site.take_handled(), records);
}

/// No run has been made with the new namespace.
#[tokio::test]
async fn status_and_check_give_both_remedies() {
    for (old, way_back) in [
        (None, "set --wait Namespace=''` (without a stack, remove LEASEHOLD_NAMESPACE)"),
        (
            Some((NAMESPACE, "live")),
            "set --wait Namespace=live` (without a stack, set LEASEHOLD_NAMESPACE back to live)",
        ),
    ] {
        let mut site = deployed(old.as_slice()).await;
        site.set(NAMESPACE, "pay");

        let status = site.scripted("status --exit-code --json", 6).await.json();
        let [problem] = &status["problems"].as_array().unwrap()[..] else { panic!("{status}") };
        assert_eq!(problem["kind"], "settings");
        let check = site.scripted("check", 5).await.stderr;
        for text in [problem["message"].as_str().unwrap(), &check] {
            assert!(text.contains(REFUSAL), "{text}");
            assert!(text.contains(&format!("`leasehold --function reader {way_back}")), "{text}");
            let reset = command_after(text, "SKIPS or REPEATS");
            assert_eq!(reset, "leasehold --function reader reset --to latest --apply");
        }
    }
}

#[tokio::test]
async fn printed_reset_delivers_the_whole_stream() {
    let mut site = deployed(&[("LEASEHOLD_START_AT", "trim_horizon")]).await;
    site.put_record("handled", "{}").await;
    site.tick().await;
    assert_eq!(site.take_handled(), ["handled"]);
    site.put_record("waiting", "{}").await;

    site.set(NAMESPACE, "pay");
    refused_run(&site).await;
    let status = site.scripted("status", 0).await.stdout;
    fixture::agreeing(site.shell(command_after(&status, "SKIPS or REPEATS")), 0).await;
    site.scripted("check", 0).await;

    site.tick().await;
    assert_eq!(site.take_handled(), ["handled", "waiting"]);
    site.scripted("status --exit-code", 0).await;
}

#[tokio::test]
async fn printed_reset_names_one_of_several_streams() {
    let mut site = deployed(&[]).await;
    site.world.kinesis.create_stream("refunds", 1).await;
    site.set("LEASEHOLD_STREAMS", "refunds,orders");
    site.set(NAMESPACE, "pay");

    // The function has never read the added stream, so only the other one is refused.
    let status = site.scripted("status", 0).await.stdout;
    assert_eq!(status.matches(REFUSAL).count(), 1, "{status}");
    let reset = command_after(&status, "SKIPS or REPEATS");
    assert_eq!(reset, "leasehold --function reader --stream orders reset --to latest --apply");
    fixture::agreeing(site.shell(reset), 0).await;
    site.tick().await;
}

/// Types a section's commands for a reader that has handled one record. A record arrives before each command, and a run
/// follows it. Returns how many of those runs were refused.
async fn follow(site: &mut Noting, heading: &str) -> usize {
    site.put_record("handled", "{}").await;
    site.tick().await;
    assert_eq!(site.take_handled(), ["handled"]);

    let mut records = Vec::new();
    let mut refusals = 0;
    for command in Section::of("deploy", heading).commands() {
        let record = records.len().to_string();
        site.put_before_latest([&record]).await;
        records.push(record);
        // These tests have no stack, so they change the variable themselves.
        match command.strip_prefix("set Namespace=").map(|rest| rest.trim_end_matches(" --wait")) {
            Some("") => site.unset(NAMESPACE),
            Some(namespace) => site.set(NAMESPACE, namespace),
            None => drop(site.agreeing(&command, 0).await),
        }
        if let Err(error) = catch_up(&site.reader(&[]).await).await {
            assert!(error.message.contains(REFUSAL), "{error}");
            refusals += 1;
        }
    }
    assert_eq!(site.take_handled(), records);
    site.scripted("status --exit-code", 0).await;
    refusals
}

#[tokio::test]
async fn manuals_change_neither_loses_nor_repeats_a_record() {
    let change = async |settings: &[(&str, &str)]| {
        let mut site = deployed(settings).await;
        assert_eq!(follow(&mut site, "Change the namespace or the table").await, 0);
        assert_eq!(site.variable(NAMESPACE), Some("NEW"));
    };
    let from_horizon = [(NAMESPACE, "live"), ("LEASEHOLD_START_AT", "trim_horizon")];
    tokio::join!(Box::pin(change(&[])), Box::pin(change(&from_horizon)));
}

#[tokio::test]
async fn manuals_removal_neither_loses_nor_repeats_a_record() {
    let mut site = deployed(&[(NAMESPACE, "live")]).await;
    assert_eq!(follow(&mut site, "Remove the namespace").await, 1);
    assert_eq!(site.variable(NAMESPACE), None);
}

#[tokio::test]
async fn restore_asks_about_another_namespace_and_refuses_another_stream() {
    let site = deployed(&[]).await;
    site.scripted("positions --output old.json", 0).await;
    let restore = "reset --namespace pay --restore old.json --apply";

    let rows = site.world.dynamo.rows(TABLE).await;
    let asked = site.scripted(restore, 5).await.stderr;
    assert!(asked.contains("ANOTHER namespace, those of \"orders\""), "{asked}");
    site.world.kinesis.create_stream("refunds", 1).await;
    let error = site.scripted(&format!("{restore} --yes --stream refunds"), 5).await.error();
    assert!(error.contains("not of pay/refunds"), "{error}");

    let mut saved: Value = serde_json::from_str(&site.read("old.json")).unwrap();
    saved["stream_created_at"] = (now_ms() - 3_600_000).into();
    std::fs::write(site.path("earlier.json"), saved.to_string()).unwrap();
    let of_earlier_stream = restore.replace("old.json", "earlier.json --yes");
    assert!(site.scripted(&of_earlier_stream, 5).await.error().contains("was recreated"));
    assert_eq!(site.world.dynamo.rows(TABLE).await, rows);

    site.scripted(&format!("{restore} --yes"), 0).await;
}

#[tokio::test]
async fn local_run_and_denied_role_are_not_refused() {
    let mut site = deployed(&[("LEASEHOLD_START_AT", "trim_horizon")]).await;
    site.put_record("a", "{}").await;

    site.tick_with(&[(NAMESPACE, "local"), ("AWS_SAM_LOCAL", "true")]).await;
    assert_eq!(site.take_handled(), ["a"]);
    site.agreeing("run --namespace trial --no-follow -- true", 0).await;

    // Neither run has changed the function's row.
    site.set(NAMESPACE, "pay");
    let error = refused_run(&site).await;
    assert!(error.contains("those of orders, and pay/orders has none"), "{error}");

    let denial = Rule::any().containing("@function:").answer(Error::denied_dynamo("BatchGetItem"));
    let denial = site.world.dynamo_proxy.rule(denial);
    site.tick().await;
    assert_eq!((site.take_handled(), denial.hits()), (vec!["a".to_owned()], 1));
}

#[tokio::test]
async fn status_reports_no_change_that_no_run_refuses() {
    let mut site = deployed(&[]).await;
    let mistyped = site.scripted("status --namespace pya", 0).await.stdout;

    site.set(NAMESPACE, "replay");
    site.set("LEASEHOLD_START_AT", "trim_horizon");
    site.set("LEASEHOLD_UNTIL", leasehold::time::Timestamp::from_millis(now_ms()));
    let bounded = site.scripted("status", 0).await.stdout;
    let check = site.scripted("check", ANY_CODE).await.text();
    assert!(!check.contains(REFUSAL), "{check}");

    for status in [mistyped, bounded] {
        assert!(status.contains("NO RUN has read") && !status.contains(REFUSAL), "{status}");
    }
}
