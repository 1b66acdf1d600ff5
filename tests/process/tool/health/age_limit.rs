//! `resume` asks before the age limit gives up the records that have waited out a pause (§risks-need-consent).

use aws_sdk_dynamodb::types::AttributeValue::S;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::streams::{Options, Streams};

use super::*;

const LIMIT: [(&str, &str); 2] =
    [("LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS", "600"), ("LEASEHOLD_ON_FAILURE", "discard")];

/// Two hours and a minute. The stream's clock has whole seconds, so exactly two hours could print as 1h59m.
const PAUSED_SECONDS: i64 = 2 * 3_600 + 60;

const WARNING: &str = "are DISCARDED unhandled, and orders is 2h0";

/// A stream that was paused two hours ago, after its first record.
struct LongPause {
    world: World,
    handler: Handler,
    /// It knows the limit.
    tool: Tool,
    /// The two records that arrived as the pause began.
    waiting: Vec<String>,
}

impl LongPause {
    async fn start() -> Self {
        let world = world(1).await;
        let created_at = (now_ms() - 3 * HOUR_MS) / 1_000;
        let backdate_stream = move |reply: &mut Value| {
            reply["StreamDescriptionSummary"]["StreamCreationTimestamp"] = json!(created_at);
        };
        world.kinesis_proxy.rule(Rule::on("DescribeStreamSummary").change_reply(backdate_stream));

        let mut waiting = put(&world, 3).await;
        let checkpoint = S(waiting.remove(0));
        let old = waiting.clone();
        let backdate_records = move |reply: &mut Value| {
            for record in reply["Records"].as_array_mut().into_iter().flatten() {
                if old.iter().any(|sequence| record["SequenceNumber"] == *sequence) {
                    record["ApproximateArrivalTimestamp"] =
                        json!(now_ms() / 1_000 - PAUSED_SECONDS);
                }
            }
        };
        world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(backdate_records));
        edit_row(&world, STREAM, [("opened_at", hours_ago(3))]).await;
        let position = [("checkpoint", checkpoint), ("checkpoint_at", seconds_ago(PAUSED_SECONDS))];
        edit_row(&world, &row_key(SHARD), position).await;

        let tool = LIMIT.iter().fold(Tool::of(&world), |tool, (name, it)| tool.with(name, it));
        tool.ok("pause").await;
        Self { world, handler: Handler::start().await, tool, waiting }
    }

    /// Asserts that `resume` warns, offers both remedies, and leaves the stream paused.
    async fn assert_refused(&self) {
        let [_, error] = self.tool.run("resume", 5).await;
        for part in [
            WARNING,
            "\n  help: to keep those records, remove that limit with `leasehold ",
            " set --wait MaximumRecordAgeInSeconds=-1`",
            "\n  help: to give them up, add --yes\n",
        ] {
            assert!(error.contains(part), "{part}: {error}");
        }
        assert_eq!(Probe::of(&self.world).json().await["paused"], true);
    }
}

#[tokio::test]
async fn waiting_records_arrive_after_a_deployment_without_the_limit() {
    let pause = LongPause::start().await;
    pause.assert_refused().await;

    assert_eq!(Tool::of(&pause.world).run("resume", 0).await[1], "");
    assert_eq!(pause.handler.run(&pause.world, &[]).await, pause.waiting);
}

#[tokio::test]
async fn yes_gives_up_only_the_old_records() {
    let pause = LongPause::start().await;
    pause.assert_refused().await;

    let [_, warning] = pause.tool.run("resume --yes", 0).await;
    assert!(warning.contains(WARNING), "{warning}");
    assert_eq!(pause.tool.run("resume", 0).await[1], "", "a running stream has nothing to decide");
    let new = put(&pause.world, 1).await;
    assert_eq!(pause.handler.run(&pause.world, &LIMIT).await, new);

    // The reader has caught up, so a short pause needs no answer.
    pause.tool.ok("pause").await;
    assert_eq!(pause.tool.run("resume", 0).await[1], "");
}

#[tokio::test]
async fn one_question_covers_all_paused_streams() {
    let LongPause { world, tool, .. } = LongPause::start().await;
    for stream in ["clicks", "views"] {
        world.kinesis.create_stream(stream, 1).await;
        edit_row(&world, stream, [("opened_at", seconds_ago(PAUSED_SECONDS))]).await;
    }
    let tool = tool.with("LEASEHOLD_STREAMS", "orders,clicks,views");
    tool.ok("pause clicks").await;
    let paused = async || tool.ok("status --json").await.matches(r#""paused":true"#).count();

    let screen = tool.declining("resume").await.screen;
    assert!(screen.contains(WARNING) && screen.contains("clicks is 2h0"), "{screen}");
    assert!(!screen.contains("views"), "{screen}");
    assert_eq!(paused().await, 2);

    assert_eq!(tool.agreeing("resume", 0).await.questions().len(), 1);
    assert_eq!(paused().await, 0);
}

#[tokio::test]
async fn question_comes_before_force_abandons_a_backfill() {
    let world = world(1).await;
    let service = Streams::new(Options::default());
    let table = service.enable(STREAM, 1);
    let server = service.serve().await;
    let output = tempfile::NamedTempFile::new().unwrap();
    let tool = Tool(world.env(&table.stream_arn(), TABLE))
        .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
        .with("LEASEHOLD_HANDLER", format!("jsonl:{}", output.path().display()))
        .with("LEASEHOLD_START_AT", "trim_horizon");
    tool.ok("pause").await;
    table.put(json!({ "id": { "S": "a" } }));
    let backfill = [("backfill_id", S("abc".into())), ("phase", S("preparing".into()))];
    edit_row(&world, "orders@dynamodb:backfill", backfill).await;
    let probe = Probe::new(&tool, "");

    // Any pause can reach this limit, because the next tick may be a minute away.
    let limited = tool.clone().with(LIMIT[0].0, 60).with(LIMIT[1].0, LIMIT[1].1);
    let [_, error] = limited.run("resume --force", 5).await;
    assert!(error.contains("with up to a minute until the next run"), "{error}");
    assert!(error.contains("help: to keep those records, remove that limit"), "{error}");
    assert_eq!(kinds(&probe.json().await), ["backfill"]);

    tool.ok("resume --force").await;
    let reader = Function::builder(binary()).envs(tool.0.clone()).envs([LONG_MARGIN]);
    catch_up(&reader.spawn().await).await.unwrap();
    assert_eq!(sequences(&std::fs::read_to_string(output).unwrap()).len(), 1);
    probe.assert_healthy().await;
}

#[tokio::test]
async fn quiet_shard_goes_by_its_next_record_or_else_by_its_row() {
    let LongPause { world, handler, tool, waiting } = LongPause::start().await;
    // The shard was read to its end two hours ago, and has had no record until now.
    edit_row(&world, &row_key(SHARD), [("checkpoint", S(waiting[1].clone()))]).await;
    assert!(!tool.run("check", 0).await[1].contains("behind"));
    let new = put(&world, 1).await;

    let denial = Rule::on("GetShardIterator").answer(Error::denied_kinesis("GetShardIterator"));
    let denial = world.kinesis_proxy.rule(denial);
    let [_, error] = tool.run("resume", 5).await;
    assert!(error.contains(WARNING), "{error}");
    denial.remove();

    assert!(!tool.run("check", 0).await[1].contains("behind"));
    assert_eq!(tool.run("resume", 0).await[1], "");
    assert_eq!(handler.run(&world, &LIMIT).await, new);
}

#[tokio::test]
async fn unreadable_lag_is_only_a_warning() {
    let LongPause { world, handler, tool, waiting } = LongPause::start().await;
    // Without this time, only the shard's next record shows its lag.
    let mut row = world.dynamo.row(TABLE, &row_key(SHARD)).await.unwrap();
    row.remove("checkpoint_at");
    world.dynamo.put_row(TABLE, &row_key(SHARD), row).await;
    let denial = Rule::on("GetShardIterator").answer(Error::denied_kinesis("GetShardIterator"));
    let denial = world.kinesis_proxy.rule(denial);

    let [text, warning] = tool.run("resume", 0).await;
    assert!(warning.contains("was not compared with the lag of orders"), "{warning}");
    assert!(text.contains("Resumed orders"), "{text}");
    denial.remove();
    assert_eq!(handler.run(&world, &[]).await, waiting);
}
