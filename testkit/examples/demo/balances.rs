//! `--exactly-once`: two readers add up the same payments through the same faults, and their totals are compared.
//!
//! Both compute the writes of `examples/balances`. One returns them to leasehold, and the other sends them itself.

#[path = "../../../examples/balances/handler.rs"]
pub mod handler;

use std::collections::BTreeMap;
use std::io::{Write, stdout};
use std::path::Path;

use aws_sdk_kinesis::types::PutRecordsRequestEntry;
use indicatif::HumanCount;
use leasehold::{Batch, HandlerError};
use leasehold_testkit::client;
use leasehold_testkit::kinesis::Kinesis;
use leasehold_testkit::local::{SHARDS, STREAM};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::reader::{self, Reader};
use crate::schedule::{FRAME, QUIET_SECONDS};
use crate::{Options, Result};

/// Set in a function's process.
pub const BALANCES_VARIABLE: &str = "DEMO_BALANCES";
const ACCOUNTS: u64 = 40;
/// Longer than a lease, so that a frozen run wakes up as a stale owner.
const FREEZE_SECONDS: u64 = 12;

/// Balances in cents, by account.
pub type Balances = BTreeMap<String, i64>;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Freeze,
    Thaw,
    Split,
}

/// The Lambda function of either reader.
pub async fn function() -> Result {
    if std::env::var_os("LEASEHOLD_TRANSACTION_TABLES").is_some() {
        return Ok(leasehold::lambda::run(leasehold::with(handler::TABLE, handler::handle)).await?);
    }
    let dynamo = client::dynamo(&std::env::var("AWS_ENDPOINT_URL_DYNAMODB")?);
    let at_least_once = move |batch: Batch| {
        let request = dynamo.transact_write_items();
        async move {
            let actions = handler::handle(handler::TABLE, batch).await?.actions().to_vec();
            request.set_transact_items(Some(actions)).send().await?;
            Ok::<_, HandlerError>(())
        }
    };
    Ok(leasehold::lambda::run(at_least_once).await?)
}

async fn start_reader(
    name: &'static str,
    is_transactional: bool,
    kinesis: &Kinesis,
    out: &Path,
) -> Result<Reader> {
    let url = kinesis.url();
    let mut variables = vec![
        ("AWS_ENDPOINT_URL_KINESIS", &*url),
        ("LEASEHOLD_STREAMS", STREAM),
        (BALANCES_VARIABLE, "1"),
    ];
    variables.extend(is_transactional.then_some(("LEASEHOLD_TRANSACTION_TABLES", handler::TABLE)));
    let reader = Reader::start(name, &variables, out).await?;
    reader.dynamo.create_table(handler::TABLE, "account", None).await;
    Ok(reader)
}

pub async fn balances(reader: &Reader) -> Result<Balances> {
    let scan = reader.dynamo.client().scan().table_name(handler::TABLE).consistent_read(true);
    let items = scan.send().await?.items.unwrap_or_default();
    let balances = items.iter().map(|item| {
        let balance = item.get("balance")?.as_n().ok()?.parse().ok()?;
        Some((item.get("account")?.as_s().ok()?.clone(), balance))
    });
    Ok(balances.collect::<Option<_>>().ok_or("an item has no balance")?)
}

pub struct Comparison {
    options: Options,
    kinesis: Kinesis,
    /// The exactly-once reader, and the other.
    readers: [Reader; 2],
    began: Instant,
    put: u64,
    expected: Balances,
}

impl Comparison {
    pub async fn start(options: Options) -> Result<Self> {
        let kinesis = Kinesis::start(Default::default()).await;
        kinesis.create_stream(STREAM, SHARDS).await;
        let readers = [
            start_reader("exactly-once", true, &kinesis, &options.out).await?,
            start_reader("at-least-once", false, &kinesis, &options.out).await?,
        ];
        Ok(Self {
            options,
            kinesis,
            readers,
            began: Instant::now(),
            put: 0,
            expected: Balances::new(),
        })
    }

    /// Runs the comparison, and prints its result.
    pub async fn play(&mut self) -> Result {
        let Options { seconds, rate, every, run, .. } = self.options;
        writeln!(
            stdout(),
            "A local stream of {SHARDS} shards gets {rate} payments a second. Two readers add them up in DynamoDB: one\n\
             commits its writes with the checkpoint, and one sends them itself. Every {every} s each starts a run.\n\
             Every {}th transaction and lease write loses its reply.\n",
            reader::LOST_EVERY
        )?;
        let (busy, mut faults, mut ticks) = (seconds - QUIET_SECONDS, self.faults(), 0);
        while self.put < rate * busy || !faults.is_empty() {
            let now = self.began.elapsed().as_secs();
            if now < busy && now >= ticks * every {
                ticks += 1;
                for reader in &mut self.readers {
                    reader.invoke(run.min(seconds - now), false).await;
                }
            }
            if let Some((_, fault)) = faults.pop_if(|(at, _)| *at <= now) {
                self.inflict(fault).await?;
            }
            let due = (rate as f64 * self.began.elapsed().as_secs_f64()) as u64;
            self.produce(due.min(rate * busy)).await?;
            for reader in &mut self.readers {
                reader.collect().await?;
            }
            sleep(FRAME).await;
        }
        self.say("all payments are in the stream; the readers finish")?;
        let [first, second] = &mut self.readers;
        tokio::try_join!(first.catch_up(), second.catch_up())?;
        self.conclude().await?;
        #[cfg(feature = "repair")]
        crate::repair::play(
            &self.kinesis,
            &self.readers[0],
            self.expected.clone(),
            &self.options.out,
        )
        .await?;
        Ok(())
    }

    /// Kills the remaining processes, and saves their logs.
    pub async fn stop(self) -> Result {
        for reader in self.readers {
            reader.stop().await?;
        }
        Ok(())
    }

    /// The faults and their times in seconds, latest first.
    fn faults(&self) -> Vec<(u64, Fault)> {
        let busy = self.options.seconds - QUIET_SECONDS;
        let frozen = busy / 2;
        let mut faults = vec![
            (busy / 4, Fault::Split),
            (frozen, Fault::Freeze),
            (frozen + FREEZE_SECONDS, Fault::Thaw),
        ];
        let kills = self.options.kill.map_or(vec![busy / 3, busy * 4 / 5], |at| vec![at]);
        faults.extend(kills.into_iter().filter(|at| *at > 0).map(|at| (at, Fault::Kill)));
        faults.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        faults
    }

    async fn inflict(&mut self, fault: Fault) -> Result {
        if let Fault::Split = fault {
            self.kinesis.split(STREAM, "shardId-000000000000").await;
            return self.say("shard 0 is SPLIT");
        }
        for index in 0..self.readers.len() {
            let reader = &mut self.readers[index];
            let (run, what) = match fault {
                Fault::Kill => (reader.kill_busiest().await?, "is KILLED"),
                Fault::Freeze => (reader.freeze_busiest().await, "is FROZEN"),
                Fault::Thaw | Fault::Split => (reader.thaw(), "thaws"),
            };
            let name = reader.name;
            run.map_or(Ok(()), |run| self.say(&format!("{name}: run {run} {what}")))?;
        }
        Ok(())
    }

    /// Puts payments until there are `total`.
    async fn produce(&mut self, total: u64) -> Result {
        while self.put < total {
            let mut request = self.kinesis.client().put_records().stream_name(STREAM);
            for number in self.put..total.min(self.put + 500) {
                let (account, amount) =
                    (format!("account-{}", number % ACCOUNTS), 1 + number % 997);
                let data = json!({ "account": account, "amount": amount }).to_string().into_bytes();
                let entry =
                    PutRecordsRequestEntry::builder().partition_key(&account).data(data.into());
                request = request.records(entry.build()?);
                *self.expected.entry(account).or_default() += i64::try_from(amount)?;
                self.put += 1;
            }
            if request.send().await?.failed_record_count.is_some_and(|failed| failed > 0) {
                return Err("the local stream refused some payments".into());
            }
        }
        Ok(())
    }

    fn say(&self, text: &str) -> Result {
        let (seconds, put) = (self.began.elapsed().as_secs(), HumanCount(self.put).to_string());
        Ok(writeln!(stdout(), "{seconds:>3} s  {put:>8} put  {text}")?)
    }

    async fn conclude(&self) -> Result {
        let (mut out, expected) = (stdout(), self.expected.values().sum::<i64>());
        writeln!(out, "\n{} payments to {} accounts\n", HumanCount(self.put), self.expected.len())?;
        writeln!(
            out,
            "{:14}{:>12}{:>12}{:>16}{:>14}",
            "", "cents", "too many", "wrong accounts", "lost replies"
        )?;
        writeln!(out, "{:14}{expected:>12}", "paid")?;
        for reader in &self.readers {
            let found = balances(reader).await?;
            let wrong =
                self.expected.iter().filter(|(name, sum)| found.get(*name) != Some(sum)).count();
            let (name, total, lost) =
                (reader.name, found.values().sum::<i64>(), reader.lost_replies());
            writeln!(out, "{name:14}{total:>12}{:>12}{wrong:>16}{lost:>14}", total - expected)?;
        }
        let logs = self.options.out.display();
        if balances(&self.readers[0]).await? != self.expected {
            return Err(
                format!("the exactly-once balances are wrong; the logs are in {logs}").into()
            );
        }
        Ok(writeln!(out, "\nThe exactly-once balances are exact. The logs are in {logs}.")?)
    }
}
