//! Which failures lower the size, and how many records repeat until it fits.

use super::*;
use crate::support::warnings::Warnings;

const BACKLOG: usize = 18_000;

/// Reads the backlog with a handler that gets through `fitting` records before it times out. Asserts that under a tenth
/// of the records repeat.
async fn assert_few_repeat(mode: Mode, batch_size: usize, lanes: usize, fitting: usize) {
    let site = Site::with_backlog(BACKLOG);
    let subscription = in_lanes(mode.subscription(TIMEOUT).batch_size(batch_size), lanes);
    let ending = move |batch: &[Record]| {
        if batch.len() > fitting {
            return Ending::Hangs;
        }
        Ending::SucceedsAfter(TIMEOUT * batch.len() as u32 / (fitting as u32 + 1))
    };
    site.reader(subscription, ending).run(until_caught_up()).await.unwrap();

    site.assert_done_once(mode, BACKLOG);
    let timeouts = site.calls().into_iter().filter(|records| *records > fitting).count();
    let percent = 100.0 * (timeouts * fitting) as f64 / BACKLOG as f64;
    let case = format!("{mode:?}, {lanes} x {batch_size}, {fitting} fit: {percent:.1} % repeat");
    println!("{case}");
    assert!(percent < 10.0, "{case}");
}

#[seeded::test]
async fn few_records_repeat_if_a_full_batch_never_fits() {
    for mode in MODES {
        assert_few_repeat(mode, 100, 1, 60).await;
    }
}

#[seeded::test]
async fn few_records_repeat_with_batches_of_a_thousand() {
    for mode in MODES {
        assert_few_repeat(mode, 1_000, 1, 60).await;
    }
}

/// Transactions exclude lanes.
#[seeded::test]
async fn few_records_repeat_with_ten_lanes() {
    assert_few_repeat(Mode::Bisecting, 100, 10, 60).await;
}

/// The halves of 25 records are 13 and 12.
#[seeded::test]
async fn few_records_repeat_if_only_the_smaller_half_fits() {
    for mode in MODES {
        assert_few_repeat(mode, 100, 1, 12).await;
    }
}

#[seeded::test]
async fn second_timeout_lowers_the_size_and_the_log_advises_it() {
    for mode in MODES {
        let warnings = Warnings::listen();
        let site = Site::with_backlog(400);
        site.reader(mode.subscription(TIMEOUT), steadily).run(until_caught_up()).await.unwrap();

        assert_eq!(site.calls(), [100, 50, 50, 100, 50, 50, 50, 50, 50, 50], "{mode:?}");
        let log = warnings.text();
        assert_eq!(log.matches("batch_size_lowered").count(), 1, "{log}");
        assert!(log.contains("(BatchSize) to 50 or less"), "{log}");
    }
}

/// Full batches have succeeded before, and take no longer than their halves.
#[seeded::test]
async fn two_timeouts_by_chance_bring_no_advice() {
    for mode in MODES {
        let warnings = Warnings::listen();
        let site = Site::with_backlog(500);
        let ending = |batch: &[Record]| match (batch.len(), number(&batch[0])) {
            (100, 100 | 200) => Ending::Hangs,
            _ => Ending::SucceedsAfter(Duration::from_millis(400)),
        };
        site.reader(mode.subscription(TIMEOUT), ending).run(until_caught_up()).await.unwrap();

        assert_eq!(site.calls(), [100, 100, 50, 50, 100, 50, 50, 100, 100], "{mode:?}");
        assert!(!warnings.text().contains("BatchSize"), "{}", warnings.text());
    }
}

#[seeded::test]
async fn ordinary_error_lowers_no_size() {
    for mode in MODES {
        let site = Site::with_backlog(500);
        let ending = |batch: &[Record]| match batch.len() {
            ..=60 => steadily(batch),
            _ => Ending::FailsAfter(Duration::from_secs(1)),
        };
        let subscription = mode.subscription(TIMEOUT).bisect_batch_on_error(true);
        site.reader(subscription, ending).run(until_caught_up()).await.unwrap();
        assert_eq!(site.calls(), [100, 50, 50].repeat(5), "{mode:?}");
    }
}

#[seeded::test]
async fn records_that_time_out_alone_lower_no_size() {
    const HANGING: [usize; 6] = [0, 150, 299, 312, 375, 449];
    for mode in MODES {
        let warnings = Warnings::listen();
        let site = Site::with_backlog(700);
        let ending = |batch: &[Record]| {
            let hangs = batch.iter().any(|record| HANGING.contains(&number(record)));
            if hangs { Ending::Hangs } else { Ending::SucceedsAfter(Duration::from_millis(400)) }
        };
        let subscription =
            mode.subscription(TIMEOUT).maximum_retry_attempts(1).on_failure(site.log.clone());
        site.reader(subscription, ending).run(until_caught_up()).await.unwrap();

        let calls = site.calls();
        assert_eq!(calls.iter().filter(|records| **records == 100).count(), 7, "{calls:?}");
        assert_eq!(site.log.0.lock().unwrap().given_up, HANGING);
        assert!(!warnings.text().contains("BatchSize"), "{}", warnings.text());
    }
}

/// A batch of half the size succeeds between two timeouts, as the half of a bisected one would.
#[seeded::test]
async fn reader_that_does_not_bisect_lowers_no_size() {
    let site = Site::with_backlog(0);
    let subscription = with_timeout(TIMEOUT).maximum_retry_attempts(0).on_failure(site.log.clone());
    let reader = site.reader(subscription, steadily);
    let produce = async {
        for records in [100, 50, 100, 100] {
            site.scene.put(&site.scene.shard(0), 0..records);
            sleep(Duration::from_secs(10)).await;
        }
    };
    let run = reader.run(Run::lasting(Duration::from_secs(60)));
    tokio::join!(biased; produce, run).1.unwrap();
    assert_eq!(site.calls(), [100, 50, 100, 100]);
}
