//! Handlers made by `with` and `each_with`, and the causes of their errors.

use anyhow::{Context, anyhow};
use leasehold::handler::AnyHandler;
use leasehold::lease::{LeaseKey, LeaseStore};
use leasehold::{Handler, Record, ResultExt, each, each_with, with};

use super::*;
use crate::support::STREAM;
use crate::tumbling::StateTable;

const CAUSES: &str = "insert: db error: violates check constraint";

fn insert(amount: i32) -> anyhow::Result<()> {
    if amount >= 0 {
        return Ok(());
    }
    Err(anyhow!("violates check constraint\nDETAIL: secret row").context("db error"))
}

async fn store(notes: Notes, batch: Batch, record: Record) -> anyhow::Result<()> {
    let amount = serde_json::from_slice(&record.data).or_invalid()?;
    insert(amount).context("insert")?;
    notes.add(batch.shard(), batch.record_id(&record).as_bytes());
    Ok(())
}

/// Each form of a handler whose error has [`CAUSES`].
fn violating_handlers() -> [AnyHandler; 5] {
    type Boxed = Box<dyn std::error::Error + Send + Sync>;
    let violate = || insert(-1).context("insert");
    let without_context = || Err::<(), _>(anyhow!("{CAUSES}\nDETAIL: secret row"));
    [
        AnyHandler::new(with((), move |(), _| async move { without_context() })),
        AnyHandler::new(each_with(Notes::default(), store)),
        AnyHandler::new(with((), move |(), _| async move { violate() })),
        AnyHandler::new(with((), move |(), _| async move { violate().map_err(Boxed::from) })),
        AnyHandler::new(each(move |_| async move { Ok(violate()?) })),
    ]
}

#[seeded::test]
async fn each_with_gives_up_only_the_failing_record() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    scene.put(&scene.shard(0), (1..=100).map(|n| if n == 11 { -1 } else { n }));

    let subscription = subscription(&letters).maximum_retry_attempts(2);
    let broker = scene.broker().subscribe(subscription, each_with(scene.notes.clone(), store));
    broker.run(Run::lasting(secs(60))).await.unwrap();

    assert_eq!(letters.texts(), [(vec!["-1".to_owned()], 3, GivenUp::RetryAttemptsExhausted)]);
    let ids = (1..=100).filter(|n| *n != 11).map(|n| format!("{}:{n}", scene.shard(0)));
    assert_eq!(scene.notes.all(), Vec::from_iter(ids));
}

#[seeded::test]
async fn or_unavailable_gives_nothing_up() {
    async fn connect(calls: Arc<AtomicUsize>, _: Batch) -> anyhow::Result<()> {
        if calls.fetch_add(1, Ordering::SeqCst) < 4 {
            Err("connection refused").or_unavailable().context("connect")?;
        }
        Ok(())
    }

    let scene = Scene::new(1);
    let letters = Letters::default();
    scene.put(&scene.shard(0), [1]);

    let subscription = subscription(&letters).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, with(Arc::default(), connect));
    assert_eq!(broker.run(Run::lasting(secs(300))).await.unwrap().records, 1);
    assert_eq!(letters.texts(), []);
}

#[test]
fn only_with_supports_windows() {
    assert!(with((), |(), _| async { anyhow::Ok(()) }).supports_windows());
    assert!(!each_with(Notes::default(), store).supports_windows());
}

/// Lets a record block one stream, and gives it up in another. Returns each text that reports the error.
async fn reports_of(handler: AnyHandler, redacts: bool) -> Vec<String> {
    let scene = Scene::new(1);
    let letters = Letters::default();
    let warnings = Warnings::listen();
    scene.put(&scene.shard(0), [-1]);
    let subscription = subscription(&letters).redact_errors(redacts);

    // The scene's own table drops the attribute `blocked`.
    let table = StateTable::new(scene.clock.clone());
    let broker = Broker::new(scene.stream.clone(), table.clone()).clock(scene.clock.clone());
    let blocking = broker.subscribe(subscription.clone(), handler.clone());
    let error = blocking.run(Run::lasting(secs(60))).await.unwrap_err();
    let key = LeaseKey::shard(None, STREAM, &scene.shard(0));
    let row = table.read(&[key]).await.unwrap().remove(0).unwrap().unwrap();

    let scene = Scene::new(1);
    scene.put(&scene.shard(0), [-1]);
    let giving_up = scene.broker().subscribe(subscription.maximum_retry_attempts(1), handler);
    giving_up.run(Run::lasting(secs(120))).await.unwrap();
    let given_up = letters.put.lock().unwrap()[0].error.as_deref().unwrap().to_owned();

    let log = warnings.text();
    let logged = ["batch_failed", "shard_blocked", "records_given_up"]
        .map(|event| log.lines().find(|line| line.contains(event)).expect(event).to_owned());
    [[error.to_string(), format!("{:?}", row["blocked"]), given_up], logged].concat()
}

/// §no-payload-in-the-log
#[seeded::test]
async fn causes_reach_the_log_the_row_and_the_destination() {
    for handler in violating_handlers() {
        for report in reports_of(handler, false).await {
            assert!(report.contains(CAUSES) && !report.contains("secret"), "{report}");
        }
    }
}

#[seeded::test]
async fn redaction_withholds_causes_everywhere() {
    for handler in violating_handlers() {
        for report in reports_of(handler, true).await {
            assert!(report.contains("withheld") && !report.contains("db error"), "{report}");
        }
    }
}
