//! The real function and the tool after a change of the namespace (§namespace-change-refused).

use leasehold_testkit::client::{ACCOUNT, REGION};
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::FUNCTION_NAME;
use serde_json::Value;

use super::emptied_table::{Noting, catch_up};
use super::fixture::{self, ANY_CODE};
use super::procedures::page::Section;
use crate::processes::{TABLE, now_ms, secs};

const NAMESPACE: &str = "LEASEHOLD_NAMESPACE";
const REFUSAL: &str = "NAMESPACE has changed";

/// A reader that has made one run. `--function reader` names the function to which its runs belong.
async fn deployed(settings: &[(&str, &str)]) -> Noting {
    let mut site = Noting::start().await;
    settings.iter().for_each(|(name, value)| site.set(name, value));
    site.deploy().await;
    let give_own_arn = |reply: &mut Value| {
        if reply.get("Environment").is_some() {
            let arn = format!("arn:aws:lambda:{REGION}:{ACCOUNT}:function:{FUNCTION_NAME}");
            reply["FunctionArn"] = arn.into();
        }
    };
    site.lambda.rule(Rule::on("GET").change_reply(give_own_arn));
    site.tick().await;
    site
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
fn command_after<'a>(text: &'a str, words: &str) -> &'a str {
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

#[tokio::test]
async fn no_run_fails_during_the_manuals_change() {
    let mut site = deployed(&[]).await;
    let commands = Section::of("deploy", "Change the namespace or the table").commands();
    let [before @ .., set] = &commands[..] else { panic!("{commands:?}") };
    assert_eq!(set, "set Namespace=NEW --wait");
    for command in before {
        site.agreeing(command, 0).await;
    }

    site.set(NAMESPACE, "NEW");
    // The reset's `latest` is the next whole second.
    tokio::time::sleep(secs(2)).await;
    site.put_record("after", "{}").await;
    site.tick().await;
    assert_eq!(site.take_handled(), ["after"]);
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
