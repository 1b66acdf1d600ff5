//! A scan's rate, and how it continues after an interruption (§backfill-continues).

use super::*;

#[seeded::test]
async fn an_interrupted_scan_reads_no_page_twice_and_undoes_the_changes_meanwhile() {
    let mut orders = Orders::new(2, 100);
    orders.interrupt_scan(15).await;
    let before = orders.row().await;
    sleep(secs(3_600)).await;
    for id in [0, 1, 98, 99, 100] {
        orders.write(id, id % 2 == 1);
    }
    // A new scan would have eight segments.
    orders.settings.estimate = at_rate(1_000.0);
    assert_eq!(orders.backfill().await.unwrap().items, 100);

    let after = orders.row().await;
    assert_eq!((after.id, after.position), (before.id, before.position));
    let scans = orders.scans.lock().unwrap().clone();
    let pages: BTreeSet<_> = scans.iter().map(|it| (it.segment, last_id(it))).collect();
    assert!(pages.len() == scans.len() && scans.iter().all(|it| it.segments == 2));
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_scan_with_unique_keys_continues_and_undoes_the_changes() {
    let orders = Orders::new(1, 40);
    orders.interrupt_scan(4).await;
    orders.make_version_6().await;
    let id = orders.row().await.id;
    for id in [0, 1, 38, 39, 40, 38] {
        orders.write(id, id % 2 == 1);
    }
    assert_eq!(orders.backfill().await.unwrap().items, 40);
    assert!(orders.row().await.id == id && orders.is_exact().await);
}

/// Gives the whole table to each segment.
struct WithoutSegments<'a>(&'a Orders);

#[async_trait]
impl Tables for WithoutSegments<'_> {
    async fn scan(&self, request: &ScanRequest) -> Result<ScanPage, ToolError> {
        self.0.scan(&ScanRequest { segment: 0, segments: 1, ..request.clone() }).await
    }

    async fn view_has_items(&self, table: &str) -> Result<bool, ToolError> {
        self.0.view_has_items(table).await
    }
}

#[seeded::test]
async fn a_service_that_ignores_segments_yields_each_item_once() {
    let mut orders = Orders::new(1, 40);
    orders.settings.estimate = at_rate(1_000.0);
    let completed = Box::pin(orders.backfill_of(&WithoutSegments(&orders), &orders.settings)).await;
    assert_eq!(completed.unwrap().items, 40);
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_scan_that_cannot_continue_starts_afresh_and_says_why() {
    for why in ["is missing", "cannot be read", "an older release", "too old", "no longer at"] {
        let orders = Orders::new(1, 40);
        orders.interrupt_scan(4).await;
        let before = orders.row().await;
        match why {
            "is missing" => std::fs::remove_file(&orders.spool_files()[0]).unwrap(),
            "cannot be read" => std::fs::write(&orders.spool_files()[0], [7; 5_000]).unwrap(),
            "an older release" => orders.make_older().await,
            "too old" => sleep(DAY.mul_f64(0.9) - secs(120)).await,
            _ => orders.site.reset(&[], LATEST).await.unwrap(),
        }
        orders.backfill().await.unwrap();
        assert!(orders.has_noted(why) && orders.row().await.id != before.id, "{why}");
        assert!(orders.is_exact().await && orders.spool_files().is_empty(), "{why}");
    }
}

#[seeded::test]
async fn a_scan_stops_before_the_disk_is_full_and_continues_later() {
    let orders = Orders::new(1, 40);
    orders.interrupt_scan(4).await;
    let id = orders.row().await.id;
    let cramped = orders.backfill_with(|settings| settings.disk_reserve = u64::MAX);
    assert_fails(cramped.await, Exit::Refused, "make room");
    orders.backfill().await.unwrap();
    assert!(orders.row().await.id == id && orders.is_exact().await);
}

#[seeded::test]
async fn the_scan_keeps_to_its_rate_and_outlasts_throttling() {
    let mut orders = Orders::new(1, 200);
    orders.settings.view_type = "NEW_IMAGE".to_owned();
    orders.settings.estimate = at_rate(0.5);
    *orders.throttles.lock().unwrap() = 10;
    let began = Instant::now();
    orders.interrupt_delivery().await;
    assert!((secs(400)..secs(700)).contains(&began.elapsed()), "{:?}", began.elapsed());
}

/// Items of these sizes in one segment, billed as DynamoDB does. The third page is empty.
struct BilledTable {
    sizes: Vec<usize>,
    pages: Mutex<Vec<Instant>>,
}

#[async_trait]
impl Tables for BilledTable {
    async fn scan(&self, request: &ScanRequest) -> Result<ScanPage, ToolError> {
        let mut pages = self.pages.lock().unwrap();
        pages.push(Instant::now());
        let first = last_id(request).map_or(0, |id| id as usize + 1);
        let limit = if pages.len() == 3 { 0 } else { request.limit.into() };
        let ids = first..(first + limit).min(self.sizes.len());
        let item = |id: usize| {
            let mut item = key_of(id as u32);
            item.insert("text".to_owned(), json!({ "S": "x".repeat(self.sizes[id] - 9) }));
            item
        };
        Ok(ScanPage {
            next: (ids.end < self.sizes.len()).then(|| key_of(ids.end as u32 - 1)),
            units: Some(self.sizes[ids.clone()].iter().sum::<usize>().div_ceil(4_096).max(1) as f64),
            items: ids.map(item).collect(),
        })
    }

    async fn view_has_items(&self, _: &str) -> Result<bool, ToolError> {
        Ok(false)
    }
}

#[seeded::test]
async fn a_slow_scan_stays_near_its_plan_whatever_the_sizes() {
    let with_one_large = (0..2_000).map(|id| if id == 5 { 20_000 } else { 100 }).collect();
    for (rate, sizes) in [(1.0, vec![100; 2_000]), (5.0, with_one_large), (1.0, vec![2_100; 100])] {
        let mut orders = Orders::new(1, 0);
        orders.settings.view_type = "NEW_IMAGE".to_owned();
        orders.settings.estimate = at_rate(rate);
        let table = BilledTable { sizes, pages: Mutex::default() };
        tokio::select! {
            biased;
            result = orders.backfill_of(&table, &orders.settings) => panic!("{result:?}"),
            () = until(async || orders.phase().await == Some(Phase::Delivering)) => {}
        }
        assert_eq!(orders.row().await.items, table.sizes.len() as u64);
        let planned = table.sizes.iter().sum::<usize>() as f64 / 4_096.0 / rate;
        let pages = table.pages.into_inner().unwrap();
        let ratio = (pages[pages.len() - 1] - pages[0]).as_secs_f64() / planned;
        assert!((0.8..1.25).contains(&ratio), "{ratio} of the plan at {rate} units");
    }
}

/// §calls-never-overlap
#[seeded::test]
async fn scan_waits_for_a_left_call() {
    let mut orders = Orders::new(1, 3);
    orders.site.context.target_timeout = Some(secs(300));
    orders.site.crash(0).await;
    let watch = async {
        sleep(secs(290)).await;
        assert!(orders.has_noted("left call") && orders.scans.lock().unwrap().is_empty());
    };
    tokio::join!(orders.backfill(), watch).0.unwrap();
    assert!(orders.is_exact().await);
}
