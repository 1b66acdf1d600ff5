//! Handlers under the bootstrap scripts, which must behave as AWS's runtime clients do, and the errors that they report.

use super::*;

const RUN: &str =
    "run --since trim_horizon --no-follow --in-memory --retries 0 --on-failure failed";

fn python() -> String {
    format!("{ROOT}/.venv/bin/python")
}

impl Laptop {
    fn start_python(&self, line: &str, app: &str) -> Running {
        std::fs::write(self.path("app.py"), app).unwrap();
        let mut command = self.tool(&format!("{line} --runtime --"));
        command.args([
            &python(),
            &format!("{ROOT}/examples/bootstrap/bootstrap.py"),
            "app.handler",
        ]);
        Running::start(command)
    }

    fn start_node(&self, handler: &str) -> Running {
        let source = format!(
            "import {{ appendFileSync }} from 'node:fs';
             const store = (text) => appendFileSync('stored', text);
             export const handler = {handler};"
        );
        std::fs::write(self.path("index.mjs"), source).unwrap();
        let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.mjs");
        let mut command = self.tool(&format!("{RUN} --runtime --"));
        command.args([NODE, &bootstrap, "index.handler"]);
        Running::start(command)
    }
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn a_node_handler_without_a_promise_is_done_when_its_timers_are() {
    for (handler, stored) in [
        ("(event) => { setTimeout(() => store('a'), 1500) }", "a"),
        ("(event) => event.Records.map((it) => (setTimeout(() => store('a'), 1500), it))", "a"),
        ("(event, context) => { setTimeout(() => store(context.logStreamName), 1500) }", "local"),
        ("(event, context, callback) => { setTimeout(() => store('a'), 1500); callback() }", "a"),
        ("(event, context) => { setInterval(() => {}, 50); store('a'); context.succeed() }", "a"),
        (
            "(event, context, callback) => {
               context.callbackWaitsForEmptyEventLoop = false;
               setInterval(() => {}, 50); store('a'); callback();
             }",
            "a",
        ),
    ] {
        let (laptop, _) = Laptop::with_records(&["a"]).await;
        assert_last_line(&laptop.start_node(handler).ends(0).await[1], "1 record handled");
        assert_eq!(laptop.read("stored"), stored, "{handler}");
    }

    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let failing = "(event) => { setTimeout(() => { throw new Error('late') }, 200) }";
    assert_last_line(&laptop.start_node(failing).ends(0).await[1], "0 records handled, 1 given up");
}

#[tokio::test]
#[ignore = "needs Python and Node: make test-all"]
async fn a_handler_that_never_finishes_its_work_fails() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    for handler in [
        "async (event) => { await new Promise(() => {}) }",
        "() => new Promise(() => setTimeout(() => {}, 50))",
    ] {
        let [_, log] = laptop.start_node(handler).ends(0).await;
        assert_has(&log, "never settled");
        assert_last_line(&log, "0 records handled, 1 given up");
    }

    // Nothing awaits a coroutine, and an exit with 0 is no reply.
    for app in ["async def handler(event, context): pass", "def handler(event, context): exit(0)"] {
        let [_, log] = laptop.start_python(RUN, app).ends(0).await;
        assert_last_line(&log, "0 records handled, 1 given up");
    }
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn a_plain_node_handlers_reply_waits_for_its_saves() {
    let (mut laptop, _) = Laptop::with_records(&["a"; 10]).await;
    laptop.set([("LEASEHOLD_BATCH_SIZE", "5")]);
    let saving = "(event) => {
        event.Records.forEach(() => setTimeout(() => store('a'), 1500));
        return { statusCode: 200 };
    }";
    let [_, log] = laptop.start_node(saving).ends(0).await;
    assert_last_line(&log, "10 records handled");
    assert_eq!(laptop.read("stored"), "a".repeat(10));
    assert_eq!(log.matches("may be lost, also on Lambda").count(), 1, "{log}");

    let failing = "() => { setTimeout(() => { throw new Error('late') }, 200); return 'ok' }";
    assert_last_line(
        &laptop.start_node(failing).ends(0).await[1],
        "0 records handled, 10 given up",
    );

    let [_, log] = laptop.start_node("async () => ({ statusCode: 200 })").ends(0).await;
    assert!(!log.contains("may be lost"), "{log}");
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn a_node_handlers_reply_does_not_wait_beyond_its_timeout() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    // A real timeout this short could also expire on a busy machine. Timers fire in order however late they are.
    let handler = "(event, context) => {
        const reply = { batchItemFailures: [] };
        context.getRemainingTimeInMillis = () => 1000;
        setTimeout(() => reply.batchItemFailures.push({ itemIdentifier: 'too late' }), 2900);
        return reply;
    }";
    assert_last_line(&laptop.start_node(handler).ends(0).await[1], "1 record handled");
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn a_node_handlers_reply_counts_beside_an_interval() {
    let (mut laptop, all) = Laptop::with_records(&["a", "b"]).await;
    laptop.set([("LEASEHOLD_REPORT_BATCH_ITEM_FAILURES", "true")]);
    let failures = format!("[{{ itemIdentifier: '{}' }}]", all[1]);
    for handler in [
        "(event) => { setInterval(() => {}, 50); return { batchItemFailures: FAILURES } }",
        "() => { setInterval(() => {}, 50); return new (class { batchItemFailures = FAILURES })() }",
        "async (event, context, callback) => callback(null, { batchItemFailures: FAILURES })",
    ] {
        let [_, log] = laptop.start_node(&handler.replace("FAILURES", &failures)).ends(0).await;
        assert_last_line(&log, "1 record handled, 1 given up");
    }
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn a_python_handler_has_lambdas_context_and_may_return_decimals() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.set([("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900")]);
    let app = "from decimal import Decimal

def handler(event, context):
    assert context.client_context is None and context.identity.cognito_identity_id is None
    names = f'{context.log_group_name}:{context.log_stream_name}'
    return {'state': {'names': names, 'bytes': b'text', 'total': Decimal('12345678901234567890.10')}}
";
    let [_, error] = laptop.start_python(&format!("{DRAIN} --retries 0"), app).ends(0).await;
    assert_last_line(&error, "1 record handled");
    let row = laptop.world.dynamo.row(TABLE, "orders:shardId-000000000000").await.unwrap();
    let window = format!("{:?}", row["window"]).replace(['\\', ' '], "");
    for part in [r#""/aws/lambda/local:local""#, r#""text""#, ":12345678901234567890.10}"] {
        assert_has(&window, part);
    }
}

#[tokio::test]
#[ignore = "needs Python and Node: make test-all"]
async fn an_error_that_is_named_like_dotnets_loader_error_is_an_attempt() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let app = "class LambdaValidationException(Exception):
    pass

def handler(event, context):
    raise LambdaValidationException('no quantity')
";
    assert_last_line(&laptop.start_python(RUN, app).ends(0).await[1], "1 given up");
    let handler =
        "async () => { throw Object.assign(new Error(), { name: 'LambdaValidationException' }) }";
    assert_last_line(&laptop.start_node(handler).ends(0).await[1], "1 given up");
}

/// Powertools wraps each record's traceback in the message of one error, so the cause comes last.
const POWERTOOLS: &str = "
from aws_lambda_powertools.utilities.batch import BatchProcessor, EventType, process_partial_response

processor = BatchProcessor(EventType.KinesisDataStreams)

def handle_record(record):
    order = record.kinesis.data_as_json()
    return order['quantity'] * order['price']

def handler(event, context):
    return process_partial_response(event, handle_record, processor, context)
";

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn the_cause_of_a_long_error_is_shown_everywhere() {
    let (mut laptop, _) = Laptop::with_records(&["{}", r#"{"quantity":1}"#, "{}"]).await;
    laptop.set([("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true")]);
    let shown = async |line| Running::start(laptop.tool(line)).ends(0).await.concat();

    let [_, log] = laptop.start_python(RUN, POWERTOOLS).ends(0).await;
    let given_up = log.lines().find(|line| line.contains("records_given_up")).unwrap();
    assert_has(given_up, "KeyError: 'quantity'");
    let errors = shown("redrive --from failed").await;
    for (records, cause) in
        [("2 records", "KeyError: 'quantity'"), ("1 record", "KeyError: 'price'")]
    {
        let is_its_line = |line: &str| line.contains(records) && line.ends_with(cause);
        assert!(errors.lines().any(is_its_line), "{errors}");
    }

    let _blocked = laptop.start_python(&format!("{FOLLOW} --batch-size 1"), POWERTOOLS);
    until("a blocked shard", async || {
        tokio::time::sleep(std::time::Duration::from_millis(750)).await;
        shown("status").await.contains("BLOCKED")
    })
    .await;
    for line in ["status", "inspect 0"] {
        assert_has(&shown(line).await, "KeyError: 'quantity'");
    }
    shown("skip 0 --output skipped").await;
    assert_has(&laptop.read("skipped"), "KeyError: 'quantity'");
}
