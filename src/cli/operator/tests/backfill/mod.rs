//! Backfills of a table in memory, whose view counts each version of an item that it is given or loses.

mod model;

use std::collections::BTreeMap;

use aws_sdk_dynamodb::types::AttributeValue;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::bank::{Bank, COUNTS, increments_of};
use super::receipts::paying;
use super::*;
use crate::cli::operator::backfill::Phase;
use crate::cli::operator::backfill::{
    Backfill, BackfillSettings, Completed, ScanPage, ScanRequest, Tables, abandon, must_continue,
    read_row, require_no_backfill,
};
use crate::cli::operator::table::RawTable;
use crate::filter::Filter;
use crate::handler::{AnyHandler, HandlerError, Writes};
use crate::subscription::transactions::TransactionSettings;

const STREAM: &str = "dynamodb:orders";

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
    /// So many further scans are throttled.
    throttles: Mutex<u32>,
    spools: TempDir,
}

fn image(id: u32, version: u32) -> Value {
    json!({ "id": { "N": id.to_string() }, "version": { "N": version.to_string() } })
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
            batch_size: 5,
            transactions: TransactionSettings { tables: Some(vec![COUNTS.to_owned()]) },
            views: vec![COUNTS.to_owned()],
            margin: secs(60),
            limit: DAY,
            units_per_second: 50.0,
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
            throttles: Mutex::new(0),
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
                    None => Ok(increments_of(ids.into_iter())),
                };
            async move {
                sleep(Duration::from_millis(500)).await;
                result
            }
        }
    }

    async fn backfill(&self) -> Result<Completed, ToolError> {
        let config = aws_sdk_dynamodb::Config::builder().behavior_version_latest();
        let client =
            aws_sdk_dynamodb::Client::from_conf(config.endpoint_url("http://127.0.0.1:1").build());
        let backfill = Backfill {
            context: &self.site.context,
            tables: self,
            lease_table: &RawTable { client, name: "unused".to_owned() },
            settings: &self.settings,
            clock: self.site.clock.clone(),
            stop: CancellationToken::new(),
            on_progress: &|_, _| {},
        };
        let row = read_row(&self.site.context).await?;
        let continues = must_continue(&self.site.context, &row).await?;
        backfill.run(row, continues, AnyHandler::new(self.handler())).await
    }

    async fn run(&self, subscription: Subscription) {
        let subscription = subscription.transaction_tables([COUNTS]).batch_size(20);
        let broker =
            Broker::new(self.site.stream.clone(), self.bank.clone()).clock(self.site.clock.clone());
        let run = Run::lasting(secs(600)).stop_when_caught_up(true);
        assert_eq!(broker.subscribe(subscription, self.handler()).run(run).await.unwrap().gaps, 0);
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

    async fn phase(&self) -> Option<Phase> {
        read_row(&self.site.context).await.unwrap().phase
    }

    /// Kills a backfill after its first batch.
    async fn interrupt_delivery(&self) {
        let has_begun = async {
            while self.bank.counts().is_empty() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            result = self.backfill() => panic!("{result:?}"),
            () = has_begun => assert_eq!(self.phase().await, Some(Phase::Delivering)),
        }
    }

    fn spool_files(&self) -> Vec<std::path::PathBuf> {
        self.spools.path().read_dir().unwrap().map(|entry| entry.unwrap().path()).collect()
    }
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
        let after =
            request.after.as_ref().map(|key| key["id"].as_n().unwrap().parse::<u32>().unwrap());
        let is_next = |id: u32| {
            id % u32::from(request.segments) == u32::from(request.segment) && Some(id) > after
        };
        let items = &self.contents.lock().unwrap().items;
        let page: Vec<_> = items
            .iter()
            .filter(|(id, _)| is_next(**id))
            .take(request.limit.min(4).into())
            .collect();
        Ok(ScanPage {
            next: page
                .last()
                .map(|(id, _)| [("id".to_owned(), AttributeValue::N(id.to_string()))].into()),
            units: Some(page.len() as f64),
            items: page
                .iter()
                .map(|(id, version)| image(**id, **version).as_object().unwrap().clone())
                .collect(),
        })
    }

    async fn view_has_items(&self, _: &str) -> Result<bool, ToolError> {
        Ok(!self.bank.counts().is_empty())
    }
}

#[seeded::test]
async fn a_view_with_items_is_refused_and_the_stream_stays_paused() {
    let orders = Orders::new(1, 10);
    orders.backfill().await.unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "the table counts has items");
    assert_fails(require_no_backfill(&orders.site.context).await, Exit::Refused, "resume --force");
    assert!(orders.site.survey().await.pause.is_editing() && orders.spool_files().is_empty());

    orders.bank.forget(orders.bank.counts().into_keys());
    assert_eq!(orders.backfill().await.unwrap().items, 10);
    assert!(orders.is_exact().await && orders.spool_files().is_empty());
}

/// §backfill-once
#[seeded::test]
async fn a_rejected_item_is_named_and_a_repeat_continues_with_it() {
    let orders = Orders::new(1, 20);
    orders.rejected.lock().unwrap().insert("+12:0".to_owned());
    assert_fails(orders.backfill().await, Exit::Failed, r#"the item {"id":{"N":"12"}}: "#);
    assert!(!orders.bank.counts().is_empty() && !orders.bank.has("+12:0"));
    orders.rejected.lock().unwrap().clear();
    orders.backfill().await.unwrap();
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_delivery_continues_only_with_its_spool_and_its_position() {
    let orders = Orders::new(2, 20);
    orders.interrupt_delivery().await;
    let [spool] = &orders.spool_files()[..] else { panic!("one spool") };
    let aside = spool.with_extension("aside");
    std::fs::rename(spool, &aside).unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "is missing");

    let other = Orders::new(1, 20);
    other.interrupt_delivery().await;
    std::fs::copy(&other.spool_files()[0], spool).unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "is not its spool");

    std::fs::rename(&aside, spool).unwrap();
    // An older tool takes the backfill's pause for that of an interrupted reset.
    orders.site.reset(&[], LATEST).await.unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "was moved or read");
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
    orders.settings.filter = Some(Filter::parse(filter).unwrap());
    let Completed { items, excluded, .. } = orders.backfill().await.unwrap();
    assert_eq!((items, excluded, orders.bank.counts().len()), (11, 19, 11));
    assert_eq!(orders.settings.filter.unwrap().fields_of_history(), ["eventName"]);
}

#[seeded::test]
async fn the_scan_keeps_to_its_rate_and_outlasts_throttling() {
    let mut orders = Orders::new(1, 200);
    orders.settings.view_type = "NEW_IMAGE".to_owned();
    orders.settings.units_per_second = 0.5;
    *orders.throttles.lock().unwrap() = 10;
    let began = Instant::now();
    orders.interrupt_delivery().await;
    assert!((secs(400)..secs(700)).contains(&began.elapsed()), "{:?}", began.elapsed());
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
