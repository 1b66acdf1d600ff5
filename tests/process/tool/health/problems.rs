//! Problems that the rows and the settings show, each until its repair.

use aws_sdk_dynamodb::types::AttributeValue::{M, S, Ss};
use leasehold_testkit::proxy::Rule;
use leasehold_testkit::streams::{Options, Streams};

use super::*;

#[tokio::test]
async fn unread_stream_is_a_problem_until_a_run_reads_it() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    probe.assert_has("never_read", "NO RUN has read this stream").await;
    assert!(probe.text().await.contains("1 shard: 1 free"), "plain status succeeds");
    handled(&world).await;
    probe.assert_healthy().await;

    let mistyped = Probe::new(&probe.tool, "--namespace lvie");
    mistyped.assert_has("never_read", "Check both names").await;
}

#[tokio::test]
async fn advice_without_a_run_names_the_schedule_the_concurrency_and_the_role() {
    let advice = "Check the schedule, the concurrency and the role: see \"Runs fail or do not start\" in docs/operations.md";
    let world = world(1).await;
    let probe = Probe::of(&world);
    probe.assert_has("never_read", advice).await;
    edit_row(&world, STREAM, [("opened_at", hours_ago(2))]).await;
    probe.assert_has("lag", advice).await;
}

#[tokio::test]
async fn advice_has_the_options_that_were_typed() {
    let world = world(1).await;
    let probe = Probe::new(&Tool::of(&world), "--namespace blue");
    probe.tool.ok("pause --namespace blue").await;
    probe.assert_has("paused", "`leasehold --namespace blue resume`").await;
}

#[tokio::test]
async fn pause_parked_key_and_invalid_row_are_problems_until_repaired() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    handled(&world).await;

    probe.tool.ok("pause").await;
    probe.assert_has("paused", "PAUSED until `leasehold resume`").await;
    probe.tool.ok("resume").await;
    probe.assert_healthy().await;

    edit_row(&world, &row_key(SHARD), [("parked", Ss(vec!["alice".into()]))]).await;
    probe.assert_has("parked", "1 key PARKED").await;
    probe.tool.ok("parked --release alice --yes").await;
    probe.assert_healthy().await;

    edit_row(&world, &row_key(SHARD), [("lease_counter", S("seven".into()))]).await;
    probe.assert_has("invalid", "lease_counter").await;
    edit_row(&world, &row_key(SHARD), [("lease_counter", N("7".into()))]).await;
    probe.assert_healthy().await;
}

#[tokio::test]
async fn refused_settings_are_a_problem_until_corrected() {
    let world = world(1).await;
    handled(&world).await;
    for (variables, part) in [
        (json!({ "LEASEHOLD_FILTER": "{" }), "LEASEHOLD_FILTER"),
        (json!({ "LEASEHOLD_FILTER": r#"{"dynamodb":{"a":[1]}}"# }), "LEASEHOLD_FILTER"),
        (json!({ "LEASEHOLD_HANDLER": "lambda:handler" }), "TARGET_TIMEOUT_MS is missing"),
    ] {
        let probe = Probe::of_function(&world, variables).await;
        probe.assert_has("settings", "The SETTINGS are wrong").await;
        probe.assert_has("settings", "every run fails with this release").await;
        probe.assert_has("settings", part).await;
    }

    let with_timeout = |millis: &str| json!({ "LEASEHOLD_HANDLER": "lambda:handler", "LEASEHOLD_TARGET_TIMEOUT_MS": millis });
    for (variables, part) in [
        (json!({ "LEASEHOLD_ON_FAILURE": "https://sqs.example/1/failed" }), "LEASEHOLD_ON_FAILURE"),
        (json!({ "LEASEHOLD_HANDLER": "lamda:handler" }), "LEASEHOLD_HANDLER"),
        (with_timeout("30s"), "30s"),
        (with_timeout("10"), "is 10 ms"),
        (with_timeout("900000"), "not under half"),
        (json!({ "LEASEHOLD_START_AT": (now_ms() + 2 * HOUR_MS).to_string() }), "in the future"),
    ] {
        Probe::of_function(&world, variables).await.assert_has("settings", part).await;
    }

    // A later release may know the last setting.
    let corrected = json!({
        "LEASEHOLD_HANDLER": "lambda:handler",
        "LEASEHOLD_TARGET_TIMEOUT_MS": "3000",
        "LEASEHOLD_POLL_NS": "1",
    });
    Probe::of_function(&world, corrected).await.assert_healthy().await;
    let rust_handler = json!({});
    Probe::of_function(&world, rust_handler).await.assert_healthy().await;
}

#[tokio::test]
async fn disabled_stream_is_a_problem_until_the_reset_to_its_successor() {
    let world = world(1).await;
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    let tool_for = |arn: String| {
        Tool(world.env(&arn, TABLE)).with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
    };
    let table = service.enable(STREAM, 1);
    table.disable();
    let reader = Function::builder(binary()).envs(tool_for(table.stream_arn()).0);
    catch_up(&reader.env("LEASEHOLD_HANDLER", "count").spawn().await).await.unwrap_err();

    let probe = Probe::new(&tool_for(service.enable(STREAM, 1).stream_arn()), "");
    probe.assert_has("disabled", "is DISABLED").await;
    probe.tool.ok("reset --to trim_horizon --apply --yes").await;
    probe.assert_healthy().await;
}

#[tokio::test]
async fn options_are_checked_and_help_names_what_is_not_seen() {
    let tool = Tool::of(&world(1).await);
    for (options, part) in [
        ("--exit-code --watch", "cannot be used with"),
        ("--max-lag 900", "a number and a unit"),
        ("--max-lag 0s", "a number and a unit"),
    ] {
        let [_, error] = tool.run(&format!("status {options}"), 2).await;
        assert!(error.contains(part), "{error}");
    }
    let help = tool.ok("status --help").await;
    for part in
        ["--exit-code", "5m, plus the batching window", "topic", "discarded", "drops everything"]
    {
        assert!(help.contains(part), "{part}: {help}");
    }
    assert!(tool.ok("--help").await.contains("6 a problem was found"));
}

/// Replaces a shard's row by that of a reader which stopped so many hours ago.
async fn stopped(world: &World, shard: &str, sequence: &str, hours: i64) {
    world.dynamo.delete_row(TABLE, &row_key(shard)).await;
    let position = [("checkpoint", S(sequence.into())), ("checkpoint_at", hours_ago(hours))];
    edit_row(world, &row_key(shard), position).await;
}

#[tokio::test]
async fn lag_is_a_problem_until_a_run_catches_up() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    let sequences = put(&world, 2).await;
    handled(&world).await;
    stopped(&world, SHARD, &sequences[0], 2).await;

    probe.assert_has("lag", "1 shard BEHIND by 2h0").await;
    Probe::new(&probe.tool, "--max-lag 26h").assert_healthy().await;
    handled(&world).await;
    probe.assert_healthy().await;
}

#[tokio::test]
async fn default_limit_of_the_lag_is_five_minutes_plus_the_batching_window() {
    let world = world(1).await;
    let sequences = put(&world, 2).await;
    handled(&world).await;
    stopped(&world, SHARD, &sequences[0], 0).await;

    let plain = Probe::of(&world);
    let window = json!({ "LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS": "300" });
    let batching = Probe::of_function(&world, window).await;
    let strict = Probe::new(&batching.tool, "--function reader --max-lag 5m");
    for (probe, seconds, expected) in [
        (&plain, 240, &[][..]),
        (&plain, 302, &["lag"]),
        (&batching, 540, &[]),
        (&batching, 602, &["lag"]),
        (&strict, 302, &["lag"]),
    ] {
        edit_row(&world, &row_key(SHARD), [("checkpoint_at", seconds_ago(seconds))]).await;
        assert_eq!(kinds(&probe.json().await), expected, "{} after {seconds} s", probe.line);
    }
}

#[tokio::test]
async fn shard_is_unread_once_the_lease_of_its_dead_first_owner_expires() {
    let world = world(1).await;
    edit_row(&world, STREAM, [("opened_at", hours_ago(2))]).await;
    // This is all that an acquisition writes.
    let lease = [
        ("lease_owner", S("dead".into())),
        ("lease_counter", N("1".into())),
        ("lease_expiry", hours_ago(-1)),
    ];
    edit_row(&world, &row_key(SHARD), lease).await;
    let probe = Probe::of(&world);
    probe.assert_healthy().await;

    edit_row(&world, &row_key(SHARD), [("lease_expiry", hours_ago(1))]).await;
    probe.assert_has("lag", "1 shard BEHIND by 2h0").await;
    handled(&world).await;
    probe.assert_healthy().await;
}

#[tokio::test]
async fn unread_shard_has_no_lag_but_is_behind() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    edit_row(&world, STREAM, [("opened_at", hours_ago(2))]).await;
    probe.assert_has("lag", "1 shard BEHIND by 2h0").await;
    assert_eq!(probe.json().await["shards"][0]["lag_ms"], Value::Null);
    handled(&world).await;
    probe.assert_healthy().await;

    // The time since the reset counts, and not that since the first run.
    probe.tool.ok("reset --to trim_horizon --apply --yes").await;
    probe.assert_healthy().await;
    let strict = Probe::new(&probe.tool, "--max-lag 1s");
    let status = strict.until("lag since the reset", |it| kinds(it) == ["lag"]).await;
    assert_eq!(status["shards"][0]["lag_ms"], Value::Null);
}

#[tokio::test]
async fn children_are_behind_only_once_their_unfinished_parent_has_left() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    let sequences = put(&world, 2).await;
    handled(&world).await;
    world.kinesis.split(STREAM, SHARD).await;
    stopped(&world, SHARD, &sequences[0], 23).await;
    probe.assert_has("lag", "1 shard BEHIND by 23h0").await;

    let omit_parent = |reply: &mut Value| {
        reply["Shards"].as_array_mut().unwrap().retain(|shard| shard["ShardId"] != SHARD);
    };
    world.kinesis_proxy.rule(Rule::on("ListShards").change_reply(omit_parent));
    // It cannot have expired yet, so every run fails.
    probe.assert_has("failed", "does not list its unfinished parent").await;

    stopped(&world, SHARD, &sequences[0], 25).await;
    probe.assert_has("lag", "2 shards BEHIND by 1d01h").await;
    assert_eq!(probe.json().await["shards"][0]["lag_ms"], Value::Null);
    handled(&world).await;
    assert_eq!(kinds(&probe.json().await), ["gap"], "the parent's last record has expired");
}

#[tokio::test]
async fn child_that_no_run_acquires_is_behind_since_its_parent_finished() {
    let world = world(1).await;
    put(&world, 2).await;
    world.kinesis.split(STREAM, SHARD).await;
    handled(&world).await;
    for child in world.kinesis.shard_ids(STREAM).await.iter().filter(|id| *id != SHARD) {
        world.dynamo.delete_row(TABLE, &row_key(child)).await;
    }
    edit_row(&world, STREAM, [("opened_at", hours_ago(5))]).await;

    let probe = Probe::of(&world);
    probe.assert_healthy().await;
    let strict = Probe::new(&probe.tool, "--max-lag 1s");
    strict.until("lag since the parent's end", |it| kinds(it) == ["lag"]).await;
    strict.assert_has("lag", "2 shards BEHIND").await;
}

#[tokio::test]
async fn free_checkpoint_without_a_time_is_behind_since_the_first_run() {
    let world = world(1).await;
    let sequences = put(&world, 2).await;
    edit_row(&world, STREAM, [("opened_at", hours_ago(2))]).await;
    edit_row(&world, &row_key(SHARD), [("checkpoint", S(sequences[0].clone()))]).await;

    let probe = Probe::of(&world);
    probe.assert_has("lag", "1 shard BEHIND by 2h0").await;
    handled(&world).await;
    probe.assert_healthy().await;
}

#[tokio::test]
async fn completed_bounded_read_is_behind_only_without_an_end_time() {
    let world = world(1).await;
    let end = now_ms() - HOUR_MS;
    edit_row(&world, STREAM, [("opened_at", hours_ago(1))]).await;
    let resume = [("read_until", N(end.to_string())), ("empty_at", hours_ago(1))];
    let resume = M(resume.map(|(name, value)| (name.to_owned(), value)).into());
    edit_row(&world, &row_key(SHARD), [("resume", resume)]).await;

    Probe::of(&world).assert_healthy().await;
    let bounded =
        json!({ "LEASEHOLD_UNTIL": end.to_string(), "LEASEHOLD_START_AT": "trim_horizon" });
    Probe::of_function(&world, bounded).await.assert_healthy().await;
    Probe::of_function(&world, json!({})).await.assert_has("lag", "BEHIND by 1h0").await;
}
