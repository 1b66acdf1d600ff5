//! `tail` with a full pipe, and on a table's disabled stream.

use leasehold_testkit::proxy::{Gate, Rule};
use leasehold_testkit::streams::{Options, Streams, StreamsServer, Table};
use serde_json::json;
use tokio::io::AsyncReadExt;

use super::*;
use crate::processes::now_ms;

const PAGES_AT_ONCE: u64 = 8;
const MORE_THAN_A_PIPE: usize = 200_000;

/// A call that stood still meanwhile would time out.
#[tokio::test]
async fn eight_calls_go_on_while_the_pipe_is_full() {
    let world = world(12).await;
    for shard in world.kinesis.shards(STREAM).await {
        let request = world.kinesis.client().put_record().stream_name(STREAM).partition_key("key");
        let request = request.explicit_hash_key(shard.hash_key_range.unwrap().starting_hash_key);
        request.data(vec![b'x'; MORE_THAN_A_PIPE].into()).send().await.unwrap();
    }
    let proxy = &world.kinesis_proxy;
    let first_shard = Gate::new();
    let other_shards = Gate::new();
    proxy.rule(Rule::on("GetShardIterator").once().hold_reply(&first_shard));
    proxy.rule(Rule::on("GetShardIterator").hold_reply(&other_shards));

    let command = Tool::of(&world).command("tail --since trim_horizon --no-follow --read-share 1");
    let mut command = tokio::process::Command::from(command);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().unwrap();
    proxy.reached("GetShardIterator", PAGES_AT_ONCE).await;
    first_shard.open();
    within("the first output", process.stdout.as_mut().unwrap().read_u8()).await.unwrap();

    other_shards.open();
    proxy.reached("GetRecords", PAGES_AT_ONCE).await;
    assert_eq!(proxy.count("GetShardIterator"), PAGES_AT_ONCE);

    let output = within("the end of tail", process.wait_with_output()).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout).unwrap();
    let sizes = printed.lines().map(|line| line.rsplit('\t').next().unwrap().len());
    assert_eq!(Vec::from_iter(sizes), [MORE_THAN_A_PIPE; 12]);
}

/// The table `orders`, with three changes in two generations of shards.
struct Orders {
    service: Streams,
    table: Table,
    tool: Tool,
    _server: StreamsServer,
}

impl Orders {
    async fn start() -> Self {
        let service = Streams::new(Options::default());
        let server = service.serve().await;
        let table = service.enable("orders", 2);
        let put = |id| table.put(json!({ "id": { "S": id } }));
        put("a");
        table.roll_over(&table.open_shards()[0]);
        put("b");
        put("c");
        let tool = Tool(leasehold_testkit::client::env()).with("AWS_ENDPOINT_URL", server.url());
        Self { service, table, tool, _server: server }
    }

    /// Asserts the exit code and the number of changes, by the table's name and by the stream's ARN.
    async fn assert_tail(&self, options: &str, code: i32, changes: usize) {
        let assert = async |stream: &str| {
            let [out, notices] = self.tool.run(&format!("tail {stream} {options}"), code).await;
            assert_eq!(out.lines().count(), changes, "{options}: {out}");
            assert_eq!(notices.matches("is disabled").count(), 1, "{options}: {notices}");
        };
        let arn = self.table.stream_arn();
        tokio::join!(assert("dynamodb:orders"), assert(&arn));
    }
}

#[tokio::test]
async fn disabled_stream_ends_a_read_of_the_past_with_a_note() {
    let orders = Orders::start().await;
    orders.table.disable();
    let next_second = now_ms() / 1_000 + 1;
    wait::until("the next second", async || now_ms() > next_second * 1_000).await;

    orders.assert_tail("--last 10 --no-follow", 0, 3).await;
    orders.assert_tail("--since 1h --no-follow", 0, 3).await;
    orders.assert_tail(&format!("--last 2 --until {next_second}"), 0, 2).await;
    orders.assert_tail("--since 1h --until now", 0, 3).await;
    orders.assert_tail("--since 1h --limit 1", 0, 1).await;
}

#[tokio::test]
async fn disabled_stream_fails_a_read_that_would_wait() {
    let orders = Orders::start().await;
    orders.table.disable();
    let in_an_hour = now_ms() / 1_000 + 3_600;

    orders.assert_tail("--last 10", 1, 3).await;
    orders.assert_tail("--since 1h --limit 4", 1, 3).await;
    orders.assert_tail(&format!("--since 1h --until {in_an_hour}"), 1, 3).await;
}

#[tokio::test]
async fn follower_notices_that_its_stream_is_disabled() {
    let orders = Orders::start().await;
    let disabling = async {
        wait::until("a read", async || !orders.service.calls("GetRecords").is_empty()).await;
        orders.table.put(json!({ "id": { "S": "last" } }));
        orders.table.disable();
    };
    tokio::join!(orders.assert_tail("--since trim_horizon", 1, 4), disabling);
}
