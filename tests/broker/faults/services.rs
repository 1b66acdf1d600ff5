//! Kinesis, the table or the credentials fail until the run ends.

use super::*;

/// A source with the fault that `how` names.
fn broken(scene: &Scene, how: &'static str) -> Scripted {
    let stream = scene.stream.clone();
    Scripted::new(scene).meeting(move |call| match how {
        _ if how == call => Meets::error(SourceErrorKind::Unavailable, format!("{call} fails")),
        "panic" if call == "records" => panic!("the source panics"),
        "hang" if call == "describe" => Meets::Silence,
        "expire" if call == "records" && stream.calls().get(call) >= Some(&10) => {
            let text = "GetRecords found no valid AWS credentials: they have expired";
            Meets::error(SourceErrorKind::Stream, text)
        }
        "throttle" if call == "records" && stream.calls().len() > 3 && fastrand::bool() => {
            Meets::error(SourceErrorKind::Throttled, "the shard's limit is exceeded")
        }
        _ => Meets::Nothing,
    })
}

/// §no-silent-failure
#[seeded::test]
async fn run_that_could_read_nothing_fails_by_its_deadline() {
    let cases = [
        ("records", "records fails"),
        ("describe", "describe fails"),
        ("hang", "the run ended before DescribeStreamSummary on stream orders was answered"),
        ("panic", "panicked"),
    ];
    for (how, expected) in cases {
        let scene = Scene::new(1);
        let broker = broken(&scene, how)
            .broker(&scene)
            .subscribe(Subscription::new(name()).start_at(HORIZON), scene.notes.handler());
        let began = Instant::now();
        let (error, _) = failed(broker.run(Run::lasting(secs(30))).await);
        assert!(began.elapsed() <= secs(30), "{how}");
        assert!(error.contains(expected), "{how}: {error}");
    }
}

#[seeded::test]
async fn throttled_reads_lose_nothing_and_are_counted() {
    let scene = Scene::new(2);
    let feed = async {
        for n in 0..40 {
            scene.put(&scene.shard(n % 2), [n]);
            sleep(secs(1)).await;
        }
    };
    let broker = broken(&scene, "throttle")
        .broker(&scene)
        .subscribe(Subscription::new(name()).start_at(HORIZON), scene.notes.handler());
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), feed);
    let summary = summary.unwrap();
    assert_eq!((summary.records, scene.notes.all().len()), (40, 40));
    assert!(summary.throttled > 10, "{}", summary.throttled);
}

#[seeded::test]
async fn three_second_run_on_a_new_table_handles_records() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..100);
    let summary = scene.noting(HORIZON).run(Run::lasting(secs(3))).await.unwrap();
    assert_eq!((summary.records, summary.shards[0].outcome), (100, Outcome::Released));
}

#[seeded::test]
async fn shards_are_released_with_the_smallest_margin() {
    let scene = Scene::new(2);
    let broker = scene.noting(HORIZON);
    let summary = broker.run(Run::lasting(secs(20)).margin(secs(3) / 10)).await.unwrap();
    assert!(!summary.stuck && summary.shards.iter().all(|s| s.outcome == Outcome::Released));
}

/// §every-call-ends: the final release has a timeout too.
#[seeded::test]
async fn hanging_release_does_not_outlast_the_deadline() {
    let scene = Scene::new(2);
    let (hung, good) = (scene.shard(0), scene.shard(1));
    scene.put(&hung, 0..3);
    scene.put(&good, 0..3);
    let key = hung.clone();
    scene.table.fail(move |row, change| {
        let is_hung = is_release(change) && row.as_str().ends_with(&key);
        if is_hung { WriteFault::Delay(secs(3_600)) } else { WriteFault::Pass }
    });
    let began = Instant::now();
    let (error, summary) = failed(scene.noting(HORIZON).run(Run::lasting(secs(20))).await);
    assert!(began.elapsed() <= secs(20), "{:?}", began.elapsed());
    assert!(error.contains(&hung) && error.contains("will expire"), "{error}");
    assert_eq!(summary.shards[0].outcome, Outcome::Failed);
    assert_eq!(scene.table.row(&good).await.owner, None, "the other shard is released");
    assert_eq!(scene.table.checkpoint(&hung).await.as_deref(), Some("3"), "by its last renewal");
}

/// §faults-by-class: the run does not wait for its deadline when only an operator can fix the
/// error.
#[seeded::test]
async fn expired_credentials_end_the_run_and_release_its_shards() {
    let scene = Scene::new(2);
    for shard in [scene.shard(0), scene.shard(1)] {
        scene.put(&shard, 0..3);
    }
    let broker = broken(&scene, "expire")
        .broker(&scene)
        .subscribe(Subscription::new(name()).start_at(HORIZON), scene.notes.handler());
    let began = Instant::now();
    let (error, summary) = failed(broker.run(Run::lasting(secs(900))).await);
    assert!(began.elapsed() < secs(20), "{:?}", began.elapsed());
    assert!(error.contains("have expired"), "{error}");
    assert_eq!(summary.records, 6);
    for shard in [scene.shard(0), scene.shard(1)] {
        let row = scene.table.row(&shard).await;
        assert_eq!((row.owner, row.checkpoint.is_some()), (None, true));
    }
}
