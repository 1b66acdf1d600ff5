//! Functions that report an outage by their error's type (§what-is-an-attempt), under real runtime clients.

use leasehold_testkit::proxy::{Error, FaultProxy, Rule};
use tokio::net::TcpSocket;

use super::*;

const PYTHON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/.venv/bin/python");

/// A handler in `examples/`, and the size of its batches.
struct Example {
    folder: &'static str,
    handler: &'static str,
    batch_size: usize,
}

const PLAIN: Example = Example { folder: "python-outage", handler: "app.handler", batch_size: 1 };

/// Runs a Python example with no retries. Its database fails, hangs or throttles, and one record is bad.
async fn assert_only_the_bad_record_is_given_up(
    Example { folder, handler, batch_size }: Example,
    client: &[&str],
    outage: Rule,
    says: &str,
) {
    let order = |id| format!(r#"{{"id":"{id}","product":"tea"}}"#);
    let (mut laptop, _) = Laptop::with_records(&[&order(1), "not json", &order(2)]).await;
    laptop.world.dynamo.create_table("order-archive", "id", None).await;
    laptop.world.dynamo_proxy.rule(outage);
    laptop.set(NO_RETRIES.into_iter().chain([("PYTHONDONTWRITEBYTECODE", "1")]));
    laptop.set([("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true")]);
    let mut command = laptop.tool(&format!("{DRAIN} --runtime --batch-size {batch_size} --"));
    command.arg(PYTHON).args(client).arg(handler);
    command.current_dir(format!("{ROOT}/examples/{folder}"));
    let [_, error] = Running::start(command).ends(0).await;

    assert_has(&error, says);
    assert_last_line(&error, "2 records handled, 1 given up");
    let stored = laptop.world.dynamo.items("order-archive").await;
    assert_eq!(stored.len(), 2);
}

#[tokio::test]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn the_python_example_outlasts_a_hanging_database_under_awslambdaric() {
    let hangs = Rule::on("PutItem").once().hang();
    let says = "LeaseholdUnavailable: DynamoDB does not answer";
    assert_only_the_bad_record_is_given_up(PLAIN, &["-m", "awslambdaric"], hangs, says).await;
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn the_python_example_outlasts_errors_and_throttling_under_the_bootstrap_script() {
    for (error, says) in [
        (Error::internal_dynamo(), "LeaseholdUnavailable: "),
        (Error::throttled_dynamo(), "LeaseholdThrottled: the table order-archive is throttled"),
    ] {
        let outage = Rule::on("PutItem").times(2).answer(error);
        assert_only_the_bad_record_is_given_up(PLAIN, &["../bootstrap/bootstrap.py"], outage, says)
            .await;
    }
}

/// The function that the manual's handler calls, and leaves to its reader.
const STORE: &str = r#"
import os, boto3, botocore.config

config = botocore.config.Config(retries={"total_max_attempts": 1})
dynamodb = boto3.client("dynamodb", endpoint_url=os.environ["DATABASE_URL"], config=config)

def store(orders):
    for order in orders:
        dynamodb.put_item(TableName="order-archive", Item={"id": {"S": order["id"]}})
"#;

/// boto3 raises unrelated classes for a refused connection and for a broken one, and neither is Python's own.
#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn the_manuals_handler_gives_nothing_up_in_an_outage() {
    let page = std::fs::read_to_string(format!("{ROOT}/docs/handlers.md")).unwrap();
    let mut blocks = page.split("```python\n").skip(1).filter_map(|rest| rest.split("```").next());
    let handler = blocks.find(|block| block.contains("raise LeaseholdUnavailable")).unwrap();

    let (mut laptop, _) = Laptop::with_records(&[r#"{"id":"1"}"#, r#"{"id":"2"}"#]).await;
    laptop.world.dynamo.create_table("order-archive", "id", None).await;
    std::fs::write(laptop.path("app.py"), [handler, STORE].concat()).unwrap();
    // A socket that does not listen keeps the port, and refuses connections.
    let down = TcpSocket::new_v4().unwrap();
    down.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = down.local_addr().unwrap();
    let url = format!("http://{address}");
    laptop.set(NO_RETRIES.into_iter().chain([("DATABASE_URL", url.as_str())]));
    let mut command = laptop.tool(&format!("{DRAIN} --runtime --"));
    command.args([PYTHON, &format!("{ROOT}/examples/bootstrap/bootstrap.py"), "app.handler"]);
    let running = Running::start(command);
    running.prints("Could not connect to the endpoint URL").await;

    drop(down);
    let database = FaultProxy::start_on(&laptop.world.dynamo.url(), Some(address.port())).await;
    let broken = database.rule(Rule::on("PutItem").once().drop_request());
    let [_, error] = running.ends(0).await;

    assert_last_line(&error, "2 records handled, 0 given up");
    assert_has(&error, "LeaseholdUnavailable: Could not connect to the endpoint URL");
    assert_eq!(broken.hits(), 1);
    let stored = laptop.world.dynamo.items("order-archive").await;
    assert_eq!(stored.len(), 2);
}

/// Powertools would wrap the error if all records of a batch fail, and otherwise list the record as failed.
#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn the_powertools_example_reports_an_outage_through_the_batch_processor() {
    for batch_size in [1, 3] {
        let example =
            Example { folder: "python-powertools", handler: "outage.handler", batch_size };
        let outage = Rule::on("PutItem").once().answer(Error::internal_dynamo());
        let says = "LeaseholdUnavailable: the table cannot be written";
        assert_only_the_bad_record_is_given_up(
            example,
            &["../bootstrap/bootstrap.py"],
            outage,
            says,
        )
        .await;
    }
}

/// Each record is the expression that its first call throws.
const THROWING_HANDLER: &str = r#"
const thrown = new Set();
export async function handler(event) {
  const source = Buffer.from(event.Records[0].kinesis.data, "base64").toString();
  if (thrown.has(source)) return;
  thrown.add(source);
  throw eval(source);
}
"#;

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn in_node_only_the_name_of_an_error_declares_an_outage() {
    let (mut laptop, all) = Laptop::with_records(&[
        "new (class LeaseholdUnavailable extends Error {})('its name is Error')",
        "({ name: 'LeaseholdUnavailable', message: 'not an Error' })",
        "new Error('LeaseholdUnavailable')",
        "Object.assign(new Error('no database'), { name: 'LeaseholdUnavailable' })",
    ])
    .await;
    laptop.set(NO_RETRIES);
    std::fs::write(laptop.path("index.mjs"), THROWING_HANDLER).unwrap();
    let mut command =
        laptop.tool(&format!("{DRAIN} --runtime --batch-size 1 --on-failure failed --"));
    let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.mjs");
    command.args([NODE, &bootstrap, "index.handler"]);
    let [_, error] = Running::start(command).ends(0).await;

    assert_last_line(&error, "1 record handled, 3 given up");
    assert!(!laptop.read("failed").contains(&all[3]));
}
