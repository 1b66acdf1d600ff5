//! How long `tail` takes, and how many calls it makes.

#[path = "../../../../../tests/support/in_process.rs"]
mod in_process;

use std::time::UNIX_EPOCH;

use leasehold_testkit::streams::{Options, Streams, Table};

use super::*;
use crate::source::DynamoStreamsSource;

const HOUR: Duration = Duration::from_secs(3_600);

/// The table `orders`, which is read through the real source.
struct Orders {
    service: Streams,
    table: Table,
}

impl Orders {
    fn new(partitions: usize) -> Self {
        let epoch = Some(UNIX_EPOCH + SECOND * 1_800_000_000);
        let service = Streams::new(Options { epoch, ..Options::default() });
        Self { table: service.enable("orders", partitions), service }
    }

    fn put(&self, id: &str) {
        self.table.put(json!({ "id": { "S": id } }));
    }

    /// Ends every open shard after four empty pages.
    fn roll_over(&self) {
        for shard in self.table.open_shards() {
            self.table.idle(&shard, 4);
            self.table.roll_over(&shard);
        }
    }

    /// The keys of the changes that are printed.
    async fn tail(&self, line: &str) -> Vec<String> {
        let words = ["leasehold", "tail"].into_iter().chain(line.split_whitespace());
        let Command::Tail(options) = Arguments::parse_from(words).command else { panic!() };
        let source = Arc::new(DynamoStreamsSource::new(&in_process::config(&self.service)));
        let name = "dynamodb:orders".parse().unwrap();
        let mut output = Vec::new();
        let tailing = tail(source, &name, &options, &SystemClock, &mut output);
        timeout(HOUR, tailing).await.expect("tail ends").unwrap();
        let key = |line: &str| line.split('\t').nth(3).unwrap().to_owned();
        String::from_utf8(output).unwrap().lines().map(key).collect()
    }

    fn reads(&self) -> usize {
        self.service.calls("GetRecords").len()
    }
}

async fn timed<T>(what: &str, work: impl Future<Output = T>) -> (T, Duration) {
    let began = Instant::now();
    let result = work.await;
    println!("{what}: {:?}", began.elapsed());
    (result, began.elapsed())
}

#[seeded::test]
async fn a_plain_tail_leaves_out_old_shards() {
    let orders = Orders::new(10);
    (0..200).for_each(|_| orders.roll_over());
    sleep(HOUR).await;
    orders.put("a");
    let (keys, took) = timed("2,000 old shards", orders.tail("--limit 1")).await;
    assert!(keys.len() == 1 && took < SECOND * 20, "{keys:?} after {took:?}");
}

#[seeded::test]
async fn recent_start_leaves_out_a_tables_old_shards() {
    let mut reads = Vec::new();
    for generations in [5, 50] {
        let orders = Orders::new(1);
        for _ in 0..generations {
            orders.put("old");
            orders.roll_over();
        }
        sleep(HOUR).await;
        orders.put("a");
        orders.roll_over();
        orders.put("b");
        let keys = orders.tail("--since 1800003000 --no-follow").await;
        assert_eq!(keys, [r#"{"id":"a"}"#, r#"{"id":"b"}"#]);
        reads.push(orders.reads());
    }
    assert_eq!(reads[0], reads[1]);
}

#[seeded::test]
async fn the_tip_of_an_idle_table_is_confirmed_once() {
    let orders = Orders::new(1);
    sleep(HOUR * 12).await;
    ["a", "b", "c", "d"].into_iter().for_each(|id| orders.put(id));
    for hours in [3, 4, 4] {
        sleep(HOUR * hours).await;
        orders.table.roll_over(&orders.table.open_shards()[0]);
    }
    let (keys, took) = timed("--last 3", orders.tail("--last 3 --no-follow")).await;
    println!("{} reads", orders.reads());
    assert_eq!(keys, [r#"{"id":"b"}"#, r#"{"id":"c"}"#, r#"{"id":"d"}"#]);
    assert!(took < SECOND * 20 && orders.reads() < 122, "{} reads in {took:?}", orders.reads());
}

#[seeded::test]
async fn an_idle_table_is_polled_within_the_share_and_slowly_by_default() {
    for (line, most_a_minute) in [("--read-share 0.1", 31), ("", 61)] {
        let orders = Orders::new(1);
        let count = async {
            sleep(SECOND * 15).await;
            let before = orders.reads();
            sleep(SECOND * 60).await;
            orders.put("a");
            orders.reads() - before
        };
        let line = format!("--limit 1 {line}");
        let (keys, reads) = tokio::join!(orders.tail(&line), count);
        println!("{line}: {reads} reads a minute");
        assert!(keys.len() == 1 && reads <= most_a_minute, "{line}: {reads}");
    }
}

#[seeded::test]
async fn a_key_is_the_partition_keys_value_or_the_whole_key() {
    let orders = Orders::new(1);
    let long = "x".repeat(300);
    ["item-6", "item-7", &long].into_iter().for_each(|id| orders.put(id));
    for key in ["item-7", r#"{"id":"item-7"}"#] {
        assert_eq!(orders.tail(&format!("{ALL} --key {key}")).await, [r#"{"id":"item-7"}"#]);
    }
    assert_eq!(orders.tail(&format!("{ALL} --key {long}")).await.len(), 1);
}

#[seeded::test]
async fn the_last_records_take_little_longer_than_all() {
    for (records, last, age) in [(6, 20, HOUR), (100_000, 5, SECOND * 10), (100_000, 5, HOUR)] {
        let scene = TailScene::new(1);
        sleep(HOUR * 24).await;
        (0..records).for_each(|number| scene.put(&scene.shards[0], format!("{number:0100}")));
        sleep(age).await;
        let line = format!("--last {last} --no-follow");
        let (newest, took) = timed(&line, scene.payloads(&line)).await;
        let (all, took_all) = timed(&format!("all {records}"), scene.payloads(ALL)).await;
        assert_eq!(newest, all[all.len().saturating_sub(last)..]);
        assert!(took <= took_all.mul_f64(1.5), "{took:?} against {took_all:?}");
    }
}

#[seeded::test]
async fn the_last_records_of_a_long_backlog_are_found_without_reading_it() {
    let scene = TailScene::new(1);
    let large = bytes::Bytes::from("x".repeat(100_000));
    (0..5_000).for_each(|_| scene.put(&scene.shards[0], large.clone()));
    sleep(HOUR).await;
    ["a", "b", "c"].into_iter().for_each(|text| scene.put(&scene.shards[0], text));
    sleep(SECOND * 10).await;
    let (newest, took) = timed("after 500 MB", scene.payloads("--last 2 --no-follow")).await;
    assert!(newest == ["b", "c"] && took < SECOND * 15, "{newest:?} after {took:?}");
}

#[seeded::test]
async fn last_records_that_do_not_fit_in_memory_are_read_again() {
    let scene = TailScene::new(1);
    let large = bytes::Bytes::from("x".repeat(1_000_000));
    (0..75).for_each(|_| scene.put(&scene.shards[0], large.clone()));
    let mut output = Vec::new();
    scene.write("--last 70 --no-follow --payload --read-share 1", &mut output).await.unwrap();
    assert_eq!(output.len(), 70 * 1_000_001);
}
