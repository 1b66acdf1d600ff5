//! Backfills of a table in memory, whose view counts each version of an item that it is given or loses.

mod delivering;
mod gaps;
mod model;
mod repeating;
mod scanning;
mod views;

use std::collections::BTreeMap;

use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem, Update};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::bank::{Bank, COUNTS, increments_of};
use super::receipts::paying;
use super::*;
use crate::cli::operator::backfill::{
    Backfill, BackfillRow, BackfillSettings, Completed, Course, Estimate, Notice, Phase, ScanPage,
    ScanRequest, TableDescription, Tables, abandon, read_row, require_no_backfill,
};
use crate::cli::operator::table::RawTable;
use crate::filter::Filter;
use crate::handler::{AnyHandler, HandlerError, Writes};
use crate::subscription::transactions::TransactionSettings;

const STREAM: &str = "dynamodb:orders";

/// A transaction table that is always found empty.
const OUTBOX: &str = "outbox";

/// The version of each item, and the open shard of each partition.
struct Contents {
    items: BTreeMap<u32, u32>,
    versions: u32,
    shards: Vec<String>,
}

struct Orders {
    site: Site,
    bank: Bank,
    contents: Mutex<Contents>,
    settings: BackfillSettings,
    /// The items on which the handler fails.
    rejected: Arc<Mutex<BTreeSet<String>>>,
    /// Whether the handler also writes the bank's shared item.
    shares_item: bool,
    /// Whether it also writes to the outbox.
    fills_outbox: bool,
    call_time: Duration,
    /// So many further looks find the view empty, as if runs filled it just afterwards.
    early_looks: Mutex<u32>,
    /// How long the operator takes to confirm the plan.
    answer_time: Duration,
    stop: CancellationToken,
    /// So many further scans are throttled.
    throttles: Mutex<u32>,
    /// The requests that were answered.
    scans: Mutex<Vec<ScanRequest>>,
    /// What the operator was told before retries and about discarded scans, and when.
    notes: Mutex<Vec<(Instant, String)>>,
    spools: TempDir,
}

fn image(id: u32, version: u32) -> Value {
    json!({ "id": { "N": id.to_string() }, "version": { "N": version.to_string() } })
}

fn at_rate(units_per_second: f64) -> Estimate {
    Estimate::of(&TableDescription::default(), Some(units_per_second), 5, secs(60))
}

fn set_filter(settings: &mut BackfillSettings, text: &str) {
    settings.filter = Some(Filter::parse(text).unwrap());
    settings.filter_text = Some(text.to_owned());
}

fn set_tables(settings: &mut BackfillSettings, tables: &[&str]) {
    settings.views = tables.iter().map(|table| (*table).to_owned()).collect();
    settings.transactions.tables = (!tables.is_empty()).then(|| settings.views.clone());
}

/// Adds two writes to the outbox, which cancel each other in the bank's counts.
fn with_messages(mut writes: Writes) -> Writes {
    for id in ["+message", "-message"] {
        let update = Update::builder().table_name(OUTBOX).key("id", AttributeValue::S(id.into()));
        let update = update.update_expression("ADD n :one").build().unwrap();
        writes.push(TransactWriteItem::builder().update(update).build());
    }
    writes
}

/// Waits until a condition holds.
async fn until(holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(secs(3_600), waiting).await.unwrap();
}

impl Orders {
    /// The stream has no trace of the first `items`.
    fn new(partitions: usize, items: u32) -> Self {
        let mut site = Site::named(STREAM, partitions);
        let bank = Bank::over(&site.table);
        site.context.store = Arc::new(bank.clone());
        site.context.is_transactional = true;
        let spools = tempfile::tempdir().unwrap();
        let settings = BackfillSettings {
            key_names: vec!["id".to_owned()],
            view_type: "NEW_AND_OLD_IMAGES".to_owned(),
            filter: None,
            filter_warnings: Vec::new(),
            filter_text: None,
            accepts_filled_views: false,
            accepts_emptied_tables: false,
            restarts: false,
            disk_reserve: 0,
            batch_size: 5,
            transactions: TransactionSettings { tables: Some(vec![COUNTS.to_owned()]) },
            views: vec![COUNTS.to_owned()],
            margin: secs(60),
            limit: DAY,
            estimate: at_rate(50.0),
            spool_directory: spools.path().to_owned(),
        };
        let items = (0..items).map(|id| (id, 0)).collect();
        let contents = Mutex::new(Contents { items, versions: 0, shards: site.stream.shards() });
        Self {
            site,
            bank,
            contents,
            settings,
            rejected: Arc::default(),
            shares_item: false,
            fills_outbox: false,
            call_time: Duration::from_millis(500),
            early_looks: Mutex::new(0),
            answer_time: Duration::ZERO,
            stop: CancellationToken::new(),
            throttles: Mutex::new(0),
            scans: Mutex::default(),
            notes: Mutex::default(),
            spools,
        }
    }

    /// Writes a new version of an item, or deletes it.
    fn write(&self, id: u32, deletes: bool) {
        let contents = &mut *self.contents.lock().unwrap();
        contents.versions += 1;
        let new = (!deletes).then_some(contents.versions);
        let old = match new {
            Some(version) => contents.items.insert(id, version),
            None => contents.items.remove(&id),
        };
        let name = match (old, new) {
            (None, None) => return,
            (None, Some(_)) => "INSERT",
            (Some(_), Some(_)) => "MODIFY",
            (Some(_), None) => "REMOVE",
        };
        let [old, new] = [old, new].map(|version| version.map(|version| image(id, version)));
        let details =
            json!({ "Keys": { "id": { "N": id.to_string() } }, "OldImage": old, "NewImage": new });
        let shard = &contents.shards[id as usize % contents.shards.len()];
        let change = json!({ "eventName": name, "dynamodb": details });
        self.site.stream.put(shard, &id.to_string(), change.to_string()).unwrap();
    }

    fn roll_over(&self, partition: usize) {
        let shard = &mut self.contents.lock().unwrap().shards[partition];
        *shard = self.site.stream.roll_over(shard);
    }

    /// Counts `+ID:VERSION` for each new image, and `-ID:VERSION` for each old one.
    fn handler(&self) -> impl Handler + use<> {
        let rejected = self.rejected.clone();
        let sharing = self.shares_item.then(|| self.bank.clone());
        let Self { fills_outbox, call_time, .. } = *self;
        move |batch: Batch| {
            let mut ids = Vec::new();
            for record in batch.iter() {
                let change: Value = serde_json::from_slice(&record.data).unwrap();
                for (sign, name) in [("-", "OldImage"), ("+", "NewImage")] {
                    let number = |field| change["dynamodb"][name][field]["N"].as_str();
                    ids.extend(
                        number("id")
                            .zip(number("version"))
                            .map(|(id, it)| format!("{sign}{id}:{it}")),
                    );
                }
            }
            let result: Result<Writes, _> =
                match ids.iter().find(|id| rejected.lock().unwrap().contains(*id)) {
                    Some(id) => Err(HandlerError::new(format!("{id} is bad"))),
                    None if fills_outbox => Ok(with_messages(increments_of(ids.into_iter()))),
                    None => Ok(increments_of(ids.into_iter())),
                };
            let result = match &sharing {
                Some(bank) => result.map(|writes| bank.versioned(writes)),
                None => result,
            };
            async move {
                sleep(call_time).await;
                result
            }
        }
    }

    async fn backfill(&self) -> Result<Completed, ToolError> {
        self.backfill_with(|_| {}).await
    }

    async fn restart(&self) -> Result<Completed, ToolError> {
        self.backfill_with(|settings| settings.restarts = true).await
    }

    async fn backfill_with(
        &self,
        change: impl FnOnce(&mut BackfillSettings),
    ) -> Result<Completed, ToolError> {
        let mut settings = self.settings.clone();
        change(&mut settings);
        Box::pin(self.backfill_of(self, &settings)).await
    }

    async fn backfill_of(
        &self,
        tables: &dyn Tables,
        settings: &BackfillSettings,
    ) -> Result<Completed, ToolError> {
        let note = |text: &str| self.notes.lock().unwrap().push((Instant::now(), text.to_owned()));
        let config = aws_sdk_dynamodb::Config::builder().behavior_version_latest();
        let client =
            aws_sdk_dynamodb::Client::from_conf(config.endpoint_url("http://127.0.0.1:1").build());
        let backfill = Backfill {
            context: &self.site.context,
            tables,
            lease_table: &RawTable { client, name: "unused".to_owned() },
            settings,
            clock: self.site.clock.clone(),
            stop: self.stop.clone(),
            on_progress: &|_, _| {},
            on_notice: &|notice| match notice {
                Notice::LeftCall(_) => note("left call"),
                Notice::Moving(_) | Notice::LeftoverSpool { .. } => {}
                Notice::Retry { error, keys: None, .. } => note(error),
                Notice::Retry { error, keys: Some(keys), .. } => note(&format!("{keys}: {error}")),
                Notice::EmptyTable(table) => note(&format!("{table} is empty")),
            },
        };
        let start = backfill.examine().await?;
        match &start.course {
            Course::New { discarded } => discarded.iter().for_each(|why| note(why)),
            Course::Continue { doubts, .. } => doubts.iter().for_each(|doubt| note(doubt)),
            Course::Resume => {}
        }
        if !self.answer_time.is_zero() {
            sleep(self.answer_time).await;
        }
        Box::pin(backfill.run(start, AnyHandler::new(self.handler()))).await
    }

    fn has_noted(&self, part: &str) -> bool {
        self.notes.lock().unwrap().iter().any(|(_, note)| note.contains(part))
    }

    async fn run(&self, subscription: Subscription) {
        assert_eq!(self.gaps_of_run(secs(600), subscription).await, Ok(0));
    }

    async fn gaps_of_run(&self, time: Duration, subscription: Subscription) -> Result<u64, String> {
        let subscription = subscription.transaction_tables([COUNTS, OUTBOX]).batch_size(20);
        let broker =
            Broker::new(self.site.stream.clone(), self.bank.clone()).clock(self.site.clock.clone());
        let run = Run::lasting(time).stop_when_caught_up(true);
        let summary = broker.subscribe(subscription, self.handler()).run(run).await;
        summary.map(|summary| summary.gaps).map_err(|error| error.to_string())
    }

    /// Lets a run catch up, and returns whether the view then has each item's current version once, and no other.
    async fn is_exact(&self) -> bool {
        self.run(Subscription::new(STREAM)).await;
        let counts = self.bank.counts();
        let mut view = BTreeMap::<_, i64>::new();
        for (id, count) in &counts {
            *view.entry(id[1..].to_owned()).or_default() +=
                i64::from(*count) * if id.starts_with('+') { 1 } else { -1 };
        }
        view.retain(|_, sum| *sum != 0);
        let items = &self.contents.lock().unwrap().items;
        view == items.iter().map(|(id, version)| (format!("{id}:{version}"), 1)).collect()
    }

    async fn row(&self) -> BackfillRow {
        read_row(&self.site.context).await.unwrap()
    }

    async fn phase(&self) -> Option<Phase> {
        self.row().await.phase
    }

    fn empty_view(&self) {
        self.bank.forget(self.bank.counts().into_keys());
    }

    /// What `resume --force` does.
    async fn resume_by_force(&self) {
        abandon(&self.site.context).await.unwrap();
        pause::resume(&self.site.context, true).await.unwrap();
    }

    async fn kill_when(&self, holds: impl AsyncFn() -> bool) {
        tokio::select! {
            biased;
            result = self.backfill() => panic!("{result:?}"),
            () = until(holds) => {}
        }
    }

    /// Kills a backfill after so many pages.
    async fn interrupt_scan(&self, pages: usize) {
        self.kill_when(async || self.scans.lock().unwrap().len() >= pages).await;
        assert_eq!(self.phase().await, Some(Phase::Preparing));
    }

    /// Kills a backfill after its first batch.
    async fn interrupt_delivery(&self) {
        self.kill_when(async || !self.bank.counts().is_empty()).await;
        assert_eq!(self.phase().await, Some(Phase::Delivering));
    }

    fn spool_files(&self) -> Vec<std::path::PathBuf> {
        self.spools.path().read_dir().unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    /// Gives the row and the spool the layout of stored version 6. No change may be in the spool yet.
    async fn make_version_6(&self) {
        let spool = rusqlite::Connection::open(&self.spool_files()[0]).unwrap();
        let sql = "CREATE UNIQUE INDEX by_keys ON items (keys); DROP TABLE changed; DROP TABLE first_pages";
        spool.execute_batch(sql).unwrap();
        if spool.table_exists(None, "unsealed_origin").unwrap() {
            spool.execute_batch("ALTER TABLE unsealed_origin RENAME TO origin").unwrap();
        }
        self.remove_from_row(&["tables", "tables_of"]).await;
    }

    /// Gives the row and the spool the format of version 5.
    async fn make_older(&self) {
        self.make_version_6().await;
        let spool = rusqlite::Connection::open(&self.spool_files()[0]).unwrap();
        spool.execute_batch("DROP TABLE origin; DROP TABLE segments").unwrap();
        self.remove_from_row(&["heartbeat", "written", "written_to", "incomplete"]).await;
    }

    async fn remove_from_row(&self, attributes: &[&'static str]) {
        let edits: Vec<_> = attributes.iter().map(|name| (*name, Edit::Remove)).collect();
        let key = self.site.context.shard_key("backfill");
        let change = Change::default();
        self.bank.update_annotated(&key, &Condition::Always, &change, &edits).await.unwrap();
    }
}

fn key_of(id: u32) -> serde_json::Map<String, Value> {
    [("id".to_owned(), json!({ "N": id.to_string() }))].into_iter().collect()
}

fn last_id(request: &ScanRequest) -> Option<u32> {
    request.after.as_ref().map(|key| key["id"]["N"].as_str().unwrap().parse().unwrap())
}

/// A page has up to four items, and takes a second and a unit for each.
#[async_trait]
impl Tables for Orders {
    async fn scan(&self, request: &ScanRequest) -> Result<ScanPage, ToolError> {
        sleep(secs(1)).await;
        let mut throttles = self.throttles.lock().unwrap();
        if let Some(left) = throttles.checked_sub(1) {
            *throttles = left;
            return Err(ToolError {
                is_transient: true,
                ..ToolError::new(Exit::Failed, "throttled")
            });
        }
        self.scans.lock().unwrap().push(request.clone());
        let is_next = |id: u32| {
            id % u32::from(request.segments) == u32::from(request.segment)
                && Some(id) > last_id(request)
        };
        let items = &self.contents.lock().unwrap().items;
        let page: Vec<_> = items
            .iter()
            .filter(|(id, _)| is_next(**id))
            .take(request.limit.min(4).into())
            .collect();
        Ok(ScanPage {
            next: page.last().map(|(id, _)| key_of(**id)),
            units: Some(page.len() as f64),
            items: page
                .iter()
                .map(|(id, version)| image(**id, **version).as_object().unwrap().clone())
                .collect(),
        })
    }

    async fn view_has_items(&self, table: &str) -> Result<bool, ToolError> {
        let mut early_looks = self.early_looks.lock().unwrap();
        if let Some(left) = early_looks.checked_sub(1) {
            *early_looks = left;
            return Ok(false);
        }
        Ok(table == COUNTS && !self.bank.counts().is_empty())
    }
}

#[seeded::test]
async fn a_view_that_is_filled_just_before_the_pause_is_refused_and_the_stream_stays_paused() {
    let orders = Orders::new(1, 10);
    orders.backfill().await.unwrap();
    *orders.early_looks.lock().unwrap() = 1;
    assert_fails(orders.backfill().await, Exit::Refused, "the table counts has items");
    assert_fails(require_no_backfill(&orders.site.context).await, Exit::Refused, "resume --force");
    assert!(orders.site.survey().await.pause.is_editing() && orders.spool_files().is_empty());

    orders.empty_view();
    assert_eq!(orders.backfill().await.unwrap().items, 10);
    assert!(orders.is_exact().await && orders.spool_files().is_empty());
}

#[seeded::test]
async fn a_backfill_never_resumes_over_a_gap() {
    let orders = Orders::new(1, 20);
    orders.interrupt_delivery().await;
    sleep(DAY).await;
    assert_fails(orders.backfill().await, Exit::Refused, "about to expire");
    assert!(orders.site.survey().await.pause.is_editing());
}

#[seeded::test]
async fn an_abandoned_backfill_commits_nothing_more() {
    let orders = Orders::new(1, 100);
    let abandoning = async {
        while orders.bank.counts().is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
        abandon(&orders.site.context).await.unwrap().unwrap();
        orders.bank.counts()
    };
    let (result, counts) = tokio::join!(orders.backfill(), timeout(secs(600), abandoning));
    assert_fails(result, Exit::Refused, "abandoned this backfill");
    assert_eq!(orders.bank.counts(), counts.unwrap());
}

#[seeded::test]
async fn the_filter_applies_to_the_inserts() {
    let mut orders = Orders::new(1, 30);
    let filter = r#"{"eventName": ["INSERT"], "dynamodb.Keys.id.N": [{"prefix": "2"}]}"#;
    set_filter(&mut orders.settings, filter);
    let Completed { items, excluded, .. } = orders.backfill().await.unwrap();
    assert_eq!((items, excluded, orders.bank.counts().len()), (11, 19, 11));
    assert_eq!(orders.settings.filter.unwrap().fields_of_history(), ["eventName"]);
}

/// §incomplete-is-shown
#[seeded::test]
async fn an_abandoned_view_is_incomplete_until_a_backfill_finishes() {
    let orders = Orders::new(1, 20);
    let is_incomplete = async || orders.row().await.incomplete_since().is_some();
    orders.interrupt_delivery().await;
    orders.resume_by_force().await;
    assert!(is_incomplete().await);
    *orders.early_looks.lock().unwrap() = 1;
    assert_fails(orders.backfill().await, Exit::Refused, "has items");
    orders.resume_by_force().await;
    assert!(is_incomplete().await);

    orders.empty_view();
    orders.backfill().await.unwrap();
    assert!(!is_incomplete().await);
    *orders.early_looks.lock().unwrap() = 1;
    assert_fails(orders.restart().await, Exit::Refused, "has items");
    orders.resume_by_force().await;
    assert!(!is_incomplete().await && orders.is_exact().await);
}

/// §incomplete-is-shown
#[seeded::test]
async fn a_view_stays_incomplete_when_an_older_release_begins_a_backfill() {
    let orders = Orders::new(1, 20);
    orders.interrupt_delivery().await;
    orders.resume_by_force().await;
    orders.remove_from_row(&["position", "paused_at"]).await;
    assert!(orders.row().await.incomplete_since().is_some());
}

/// §backfill-covers
#[seeded::test]
async fn a_backfill_covers_what_was_given_up_before_it_and_releases_parked_keys() {
    let orders = Orders::new(1, 0);
    let giving_up = || {
        let subscription = Subscription::new(STREAM).start_at(Position::TrimHorizon);
        subscription
            .maximum_retry_attempts(0)
            .park_failing_keys(true)
            .on_failure(orders.bank.clone())
    };
    let give_up = async |id, version| {
        orders.write(id, false);
        orders.rejected.lock().unwrap().insert(format!("+{id}:{version}"));
        orders.run(giving_up()).await;
        orders.rejected.lock().unwrap().clear();
    };
    give_up(7, 1).await;
    assert!(orders.site.survey().await.has_parked_keys());
    sleep(secs(600)).await;
    orders.backfill().await.unwrap();
    assert!(!orders.site.survey().await.has_parked_keys());
    assert_eq!(orders.site.owed().await.records(), 0);

    give_up(8, 2).await;
    assert_eq!(orders.site.owed().await.records(), 1);
    let outcomes = orders
        .site
        .outcomes(orders.bank.documents().path(), paying(orders.handler()), None)
        .await
        .unwrap();
    let results: Vec<_> = outcomes.iter().map(|it| (it.is_covered, it.delivered)).collect();
    assert_eq!(results, [(true, 0), (false, 1)]);
    assert!(orders.is_exact().await);
}
