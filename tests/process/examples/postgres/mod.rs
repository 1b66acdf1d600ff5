//! `examples/postgres` against a real server. The reader has no retries, so any failed attempt would give records up.
#![cfg(feature = "cli")]

mod pooler;
mod server;

use std::collections::BTreeMap;

use aws_sdk_kinesis::types::PutRecordsRequestEntry;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::wait::until;
use leasehold_testkit::{child, wait};

use self::pooler::Pooler;
use self::server::Server;
use super::*;
use crate::moto_destinations::{Queue, queue};
use crate::processes::{assert_read, count, final_output, holders, secs};

const SCHEMA: &str = include_str!("../../../../examples/postgres/schema.sql");

/// A stream of three shards, the database, and the orders that it must end up with.
struct Shop {
    world: World,
    database: Server,
    failures: Queue,
    orders: Vec<(String, i32)>,
}

fn program() -> String {
    Path::new(BINARY).with_file_name("postgres-orders").display().to_string()
}

async fn run(reader: &Function) -> Value {
    within("the run", reader.invoke(Invocation::default().within(secs(600)))).await.unwrap()
}

impl Shop {
    async fn open(name: &str) -> Self {
        let database = Server::create().await;
        database.query(SCHEMA).await;
        Self { world: world(3).await, database, failures: queue(name).await, orders: Vec::new() }
    }

    /// Puts 300 orders. Every shard gets some of each product, so the shards compete for the totals.
    async fn put_orders(&mut self) {
        let mut request = self.world.kinesis.client().put_records().stream_name(STREAM);
        for number in 1..=300 {
            let product = format!("product{}", number % 7);
            let data = json!({ "product": product, "quantity": number }).to_string();
            let entry = PutRecordsRequestEntry::builder().partition_key(number.to_string());
            request = request.records(entry.data(data.into_bytes().into()).build().unwrap());
            self.orders.push((product, number));
        }
        assert_eq!(request.send().await.unwrap().failed_record_count.unwrap_or(0), 0);
    }

    fn variables(&self) -> Vec<(String, String)> {
        let settings = [
            ("AWS_ENDPOINT_URL_SQS", Moto::shared().url()),
            ("LEASEHOLD_ON_FAILURE", &self.failures.arn),
            ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
            ("LEASEHOLD_START_AT", "trim_horizon"),
            ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
            LONG_MARGIN,
        ];
        let mut variables = self.world.env(STREAM, TABLE);
        variables.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        variables.extend(self.database.variables().map(|(name, value)| (name.to_owned(), value)));
        variables
    }

    fn reader(&self) -> Builder {
        Function::builder(program()).envs(self.variables())
    }

    /// Asserts that the tool exits with `code`, and returns what it printed.
    async fn tool(&self, arguments: &[&str], code: i32) -> String {
        let mut command = child::command(env!("CARGO_BIN_EXE_leasehold"));
        command.envs(self.variables()).args(arguments);
        let output = wait::output(command).await;
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{printed}");
        printed
    }

    async fn rows(&self) -> usize {
        self.database.query("SELECT count(*) FROM orders").await.parse().unwrap()
    }

    async fn assert_exact(&self) {
        let mut totals = BTreeMap::<&str, i32>::new();
        for (product, quantity) in &self.orders {
            *totals.entry(product).or_default() += quantity;
        }
        let expected =
            Vec::from_iter(totals.iter().map(|(product, sold)| format!("{product}|{sold}")));
        assert_eq!(self.database.query("TABLE totals ORDER BY product").await, expected.join("\n"));
        assert_eq!(self.rows().await, self.orders.len());
    }

    /// Runs `reader` while the totals are locked for longer than its timeouts.
    async fn assert_outlasts_a_lock(&self, reader: &Function) {
        let _lock = self.database.lock("totals").await;
        let unlock = async {
            assert!(reader.printed("batch_failed").await, "{}", reader.output());
            self.database.until_a_statement_times_out().await;
            self.database.unlock().await;
        };

        let (summary, ()) = tokio::join!(run(reader), unlock);
        assert_eq!(count(&summary, "given_up"), 0);
        self.assert_exact().await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL: make postgres"]
async fn records_repeated_after_a_kill_count_once() {
    let mut shop = Shop::open("postgres-kill").await;
    shop.put_orders().await;

    // With no checkpoint stored, the next run is certain to repeat the stored orders.
    let has_checkpoint =
        |request: &Value| request["ExpressionAttributeValues"][":checkpoint"].is_object();
    let no_checkpoints = shop
        .world
        .dynamo_proxy
        .rule(Rule::on("UpdateItem").matching(has_checkpoint).drop_request());
    let killed = shop.reader().env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "false").spawn().await;
    let _ticket = killed.runtime().queue(Invocation::default().within(secs(600)));
    until("stored orders", async || shop.rows().await >= 100).await;
    killed.kill();
    killed.wait().await;
    no_checkpoints.remove();

    shop.put_orders().await;
    let has_expired = async || holders(&shop.world.dynamo.rows(TABLE).await).is_empty();
    until("expired leases", has_expired).await;
    // A crash counts as an attempt.
    let reader = shop.reader().env("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "10").spawn().await;
    assert_read(&run(&reader).await, 600);
    shop.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL: make postgres"]
async fn a_rewind_counts_nothing_twice() {
    let mut shop = Shop::open("postgres-rewind").await;
    let reader = shop.reader().spawn().await;
    shop.put_orders().await;
    assert_read(&run(&reader).await, 300);

    shop.tool(&["reset", "--to", "trim_horizon", "--apply"], 0).await;
    shop.put_orders().await;
    assert_read(&run(&reader).await, 600);
    shop.assert_exact().await;

    // As in the example's README.
    shop.put_orders().await;
    let program = program();
    let trial = "--stream orders run --in-memory --since trim_horizon --no-follow --runtime --";
    shop.tool(&Vec::from_iter(trial.split(' ').chain([&*program])), 0).await;
    shop.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL: make postgres"]
async fn a_restart_of_the_database_gives_nothing_up() {
    let mut shop = Shop::open("postgres-restart").await;
    for mode in ["fast", "immediate"] {
        shop.put_orders().await;
        // The lock makes the restart interrupt a statement.
        let _lock = shop.database.lock("totals").await;
        let reader = shop.reader().spawn().await;
        let restart = async {
            shop.database.until_a_statement_waits().await;
            shop.database.stop(mode).await;
            assert!(reader.printed("Connection refused").await, "{}", reader.output());
            shop.database.start().await;
        };

        let (summary, ()) = tokio::join!(run(&reader), restart);
        assert_eq!(count(&summary, "given_up"), 0, "{mode}");
        shop.assert_exact().await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL: make postgres"]
async fn a_statement_that_hangs_is_retried() {
    let mut shop = Shop::open("postgres-hang").await;
    shop.put_orders().await;
    shop.assert_outlasts_a_lock(&shop.reader().spawn().await).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL: make postgres"]
async fn it_works_through_pgbouncer_in_transaction_mode() {
    let mut shop = Shop::open("postgres-pgbouncer").await;
    let pooler = Pooler::start(&shop.database).await;
    let through_pooler =
        |shop: &Shop| shop.reader().env("DATABASE_URL", shop.database.url_at(pooler.port)).spawn();
    shop.put_orders().await;
    put(&shop.world, br#"{"product":"refunded","quantity":-2}"#).await;
    let reader = through_pooler(&shop).await;
    assert_eq!(count(&run(&reader).await, "given_up"), 1);
    shop.assert_exact().await;

    // A new process gets the server connections that the first has used.
    shop.put_orders().await;
    shop.assert_outlasts_a_lock(&through_pooler(&shop).await).await;
    assert_eq!(
        shop.database.query_at(pooler.port, "SHOW statement_timeout").await,
        "0",
        "no setting may leak"
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL: make postgres"]
async fn a_rejected_order_is_set_aside_and_redriven() {
    const CAUSES: &str = r#"insert: db error: ERROR: new row for relation "orders" violates check constraint "orders_quantity_check""#;
    assert!(include_str!("../../../../docs/guides/rust-handlers.md").contains(CAUSES));

    let mut shop = Shop::open("postgres-redrive").await;
    shop.put_orders().await;
    put(&shop.world, br#"{"product":"refunded","quantity":-2}"#).await;
    shop.put_orders().await;
    let reader = shop.reader().spawn().await;
    assert_eq!(count(&run(&reader).await, "given_up"), 1);
    shop.assert_exact().await;

    // PostgreSQL's error quotes the row in its second line.
    let log = final_output(&reader).await.replace("\\\"", "\"");
    assert!(log.contains(CAUSES) && !log.contains("refunded"), "{log}");
    let [document] = &shop.failures.bodies().await[..] else { panic!("one failure document") };
    assert!(
        document.contains("RecordInvalid") && document.contains("violates check"),
        "{document}"
    );

    let program = program();
    let redrive = ["redrive", "--apply", "--out-of-order", "--runtime", "--", &program];
    shop.failures.send(document).await;
    let printed = shop.tool(&redrive, 1).await;
    assert!(printed.contains(CAUSES), "{printed}");

    shop.database.query("ALTER TABLE orders DROP CONSTRAINT orders_quantity_check").await;
    shop.orders.push(("refunded".to_owned(), -2));
    for _ in 0..2 {
        shop.failures.send(document).await;
        shop.tool(&redrive, 0).await;
        shop.assert_exact().await;
    }
}
