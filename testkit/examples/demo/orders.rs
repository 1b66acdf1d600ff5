//! `--source dynamodb`: a view of a full table is backfilled, and then kept through two roll-overs, a split and two kills.
//!
//! The handler is that of `examples/order-totals`. The verdict compares its view with a scan of the table.

#[path = "../../../examples/order-totals/handler.rs"]
mod handler;

use std::collections::{BTreeMap, HashMap};
use std::io::{Write, stdout};

use aws_sdk_dynamodb::types::AttributeValue;
use indicatif::HumanCount;
use leasehold_testkit::streams::{Streams, StreamsServer, Table};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::reader::{LOST_EVERY, Reader};
use crate::schedule::{FRAME, QUIET_SECONDS};
use crate::{Options, Result};

/// Set in a function's process.
pub const ORDERS_VARIABLE: &str = "DEMO_ORDERS";
const TABLE: &str = "orders";
const PARTITIONS: usize = 2;
const CUSTOMERS: u64 = 40;
const ORDERS: u64 = 1_009;
/// Each change is a call to the stand-in of the table, so they come at this part of `--rate`.
const RATE_DIVISOR: u64 = 5;

/// Cents by customer, without those who have none.
type Totals = BTreeMap<String, i64>;

#[derive(Clone, Copy)]
enum Event {
    RollOver,
    Split,
    Kill,
}

/// The Lambda function.
pub async fn function() -> Result {
    Ok(leasehold::lambda::run(leasehold::with(handler::TABLE, handler::handle)).await?)
}

pub struct OrdersDemo {
    options: Options,
    stream: Table,
    _server: StreamsServer,
    #[cfg(feature = "repair")]
    variables: Vec<(&'static str, String)>,
    reader: Reader,
    began: Instant,
    /// The numbers of inserts, updates and deletes.
    changes: [u64; 3],
    exists: Vec<bool>,
}

impl OrdersDemo {
    pub async fn start(options: Options) -> Result<Self> {
        let streams = Streams::new(Default::default());
        let server = streams.serve().await;
        let variables = [
            ("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", &*server.url()),
            ("LEASEHOLD_STREAMS", &format!("dynamodb:{TABLE}")),
            ("LEASEHOLD_TRANSACTION_TABLES", handler::TABLE),
            (ORDERS_VARIABLE, "1"),
        ];
        let reader = Reader::start("order-totals", &variables, &options.out).await?;
        reader.dynamo.create_table_with_stream(TABLE, "id").await;
        reader.dynamo.create_table(handler::TABLE, "customer", None).await;
        // The table's own stream cannot roll over, so another stand-in serves one of the same name.
        let described = reader.dynamo.client().describe_table().table_name(TABLE).send().await?;
        let arn = described
            .table
            .and_then(|table| table.latest_stream_arn)
            .ok_or("the table has no stream")?;
        Ok(Self {
            options,
            stream: streams.enable_as(TABLE, &arn, PARTITIONS),
            _server: server,
            #[cfg(feature = "repair")]
            variables: variables
                .map(|(name, value)| (name, value.to_owned()))
                .into_iter()
                .chain([("AWS_ENDPOINT_URL_DYNAMODB", reader.dynamo.url())])
                .collect(),
            reader,
            began: Instant::now(),
            changes: [0; 3],
            exists: vec![false; ORDERS as usize],
        })
    }

    /// Fills the table, and then backfills the view while the table changes. The first two attempts are killed.
    #[cfg(feature = "repair")]
    async fn backfill(&mut self, rate: u64) -> Result {
        use std::time::Duration;

        use crate::backfill::{Backfill, MARGIN_SECONDS};
        const LIMIT: Duration = Duration::from_secs(180);

        while self.total() < 2 * ORDERS {
            self.change().await?;
        }
        self.stream.open_shards().iter().for_each(|shard| self.stream.trim(shard));
        let orders = self.exists.iter().filter(|exists| **exists).count();
        self.say(&format!("the table has {orders} orders, and its stream has none of them"))?;
        sleep(Duration::from_secs(MARGIN_SECONDS + 1)).await;
        let began = Instant::now();
        let before = self.total();
        for (awaited, step) in
            [("Scanning", Some("scan")), ("Delivering", Some("delivery")), ("Delivered", None)]
        {
            let mut backfill = Backfill::start(&self.variables, &self.options.out)?;
            let line = loop {
                let due = before + (rate as f64 * began.elapsed().as_secs_f64()) as u64;
                // One change at a time: catching up on a busy machine could outlast the step that is to be killed.
                if self.total() < due {
                    self.change().await?;
                } else {
                    sleep(FRAME).await;
                }
                match backfill.said(awaited)? {
                    Some(line)
                        if awaited == "Scanning"
                            || !self.totals(handler::TABLE).await?.is_empty() =>
                    {
                        break line;
                    }
                    _ if began.elapsed() > LIMIT => {
                        return Err("the backfill takes too long".into());
                    }
                    _ => {}
                }
            };
            let Some(step) = step else {
                return self.say(&format!("the same command again: {line}"));
            };
            backfill.kill().await?;
            self.say(&format!("`leasehold backfill` is KILLED during its {step}"))?;
        }
        Ok(())
    }

    /// Plays the demo to its verdict.
    pub async fn play(&mut self) -> Result {
        let Options { seconds, every, run, .. } = self.options;
        let rate = self.options.rate.div_ceil(RATE_DIVISOR);
        writeln!(
            stdout(),
            "A local table of {PARTITIONS} partitions has {rate} orders a second inserted, changed or deleted. A reader \
             of its\nstream keeps each customer's total in another table. Every {every} s it starts a run, and every \
             {LOST_EVERY}th\ntransaction and lease write loses its reply.\n"
        )?;
        #[cfg(feature = "repair")]
        self.backfill(rate).await?;
        let began = Instant::now();
        let before = self.total();
        let (busy, mut events, mut ticks) = (seconds - QUIET_SECONDS, self.events(), 0);
        while self.total() < before + rate * busy || !events.is_empty() {
            let now = began.elapsed().as_secs();
            if now < busy && now >= ticks * every {
                ticks += 1;
                self.reader.invoke(run.min(seconds - now), false).await;
            }
            if let Some((_, event)) = events.pop_if(|(at, _)| *at <= now) {
                self.happen(event).await?;
            }
            let due = (rate as f64 * began.elapsed().as_secs_f64()) as u64;
            while self.total() < before + due.min(rate * busy) {
                self.change().await?;
            }
            self.reader.collect().await?;
            sleep(FRAME).await;
        }
        self.say("all changes are made; the reader finishes")?;
        self.reader.catch_up().await?;
        self.conclude().await
    }

    /// Ends every process that is left, and keeps its log.
    pub async fn stop(self) -> Result {
        self.reader.stop().await
    }

    fn total(&self) -> u64 {
        self.changes.iter().sum()
    }

    /// The events and their seconds, the last one first.
    fn events(&self) -> Vec<(u64, Event)> {
        let busy = self.options.seconds - QUIET_SECONDS;
        let mut events = vec![
            (busy / 6, Event::RollOver),
            (busy / 2, Event::Split),
            (busy * 2 / 3, Event::RollOver),
        ];
        let kills = self.options.kill.map_or(vec![busy / 3, busy * 5 / 6], |at| vec![at]);
        events.extend(kills.into_iter().filter(|at| *at > 0).map(|at| (at, Event::Kill)));
        events.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        events
    }

    async fn happen(&mut self, event: Event) -> Result {
        let open = self.stream.open_shards();
        match event {
            Event::RollOver => {
                open.iter().for_each(|shard| drop(self.stream.roll_over(shard)));
                self.say(&format!("all {} shards ROLL OVER", open.len()))
            }
            Event::Split => {
                self.stream.split(&open[0], 2);
                self.say("a partition is SPLIT")
            }
            Event::Kill => match self.reader.kill_busiest().await? {
                Some(run) => self.say(&format!("run {run} is KILLED")),
                None => Ok(()),
            },
        }
    }

    /// Inserts, changes or deletes an order, in the table and in its stream.
    async fn change(&mut self) -> Result {
        let mixed = self.total().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        let (order, table) = ((mixed % ORDERS) as usize, self.reader.dynamo.client());
        let id = format!("order-{order}");
        if self.exists[order] && self.total().is_multiple_of(4) {
            table
                .delete_item()
                .table_name(TABLE)
                .key("id", AttributeValue::S(id.clone()))
                .send()
                .await?;
            self.stream.delete(&id);
            (self.exists[order], self.changes[2]) = (false, self.changes[2] + 1);
            return Ok(());
        }
        let (customer, cents) =
            (format!("customer-{}", mixed % CUSTOMERS), (1 + mixed % 9_973).to_string());
        self.stream.put(
            json!({ "id": { "S": id }, "customer": { "S": customer }, "cents": { "N": cents } }),
        );
        let put = table.put_item().table_name(TABLE).item("id", AttributeValue::S(id));
        put.item("customer", AttributeValue::S(customer))
            .item("cents", AttributeValue::N(cents))
            .send()
            .await?;
        self.changes[usize::from(std::mem::replace(&mut self.exists[order], true))] += 1;
        Ok(())
    }

    fn say(&self, text: &str) -> Result {
        let (seconds, changes) =
            (self.began.elapsed().as_secs(), HumanCount(self.total()).to_string());
        Ok(writeln!(stdout(), "{seconds:>3} s  {changes:>8} changes  {text}")?)
    }

    /// Scans a table, and adds up its `cents` by `customer`.
    async fn totals(&self, table: &str) -> Result<Totals> {
        let scan = self.reader.dynamo.client().scan().table_name(table).consistent_read(true);
        let items: Vec<HashMap<_, _>> = scan.into_paginator().items().send().try_collect().await?;
        let mut totals = Totals::new();
        for item in items {
            let customer = item.get("customer").and_then(|customer| customer.as_s().ok());
            let cents = item.get("cents").and_then(|cents| cents.as_n().ok()?.parse::<i64>().ok());
            let (customer, cents) =
                customer.zip(cents).ok_or("an item lacks its customer or its cents")?;
            *totals.entry(customer.clone()).or_default() += cents;
        }
        totals.retain(|_, cents| *cents != 0);
        Ok(totals)
    }

    async fn conclude(&self) -> Result {
        let (scanned, view) = (self.totals(TABLE).await?, self.totals(handler::TABLE).await?);
        let (mut out, [inserted, changed, deleted]) = (stdout(), self.changes.map(HumanCount));
        let lost = self.reader.lost_replies();
        writeln!(
            out,
            "\n{inserted} orders inserted, {changed} changed, {deleted} deleted; {lost} replies lost\n"
        )?;
        writeln!(out, "{:18}{:>12}{:>12}", "", "customers", "cents")?;
        for (name, totals) in [("scan of the table", &scanned), ("view", &view)] {
            writeln!(out, "{name:18}{:>12}{:>12}", totals.len(), totals.values().sum::<i64>())?;
        }
        let logs = self.options.out.display();
        if view != scanned {
            return Err(format!("the view differs from the table; the log is in {logs}").into());
        }
        Ok(writeln!(out, "\nEvery customer's total is exact. The log is in {logs}.")?)
    }
}
