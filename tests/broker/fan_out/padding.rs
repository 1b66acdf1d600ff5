//! A service that pads sequence numbers with zeros.

use super::*;

/// §numbers-are-text
#[seeded::test]
async fn a_run_resumes_at_a_padded_checkpoint_and_the_row_stays_unpadded() {
    for is_pushed in [false, true] {
        let mut scene = Pushed::new(1);
        scene.service.width = 21;
        let polled = || Subscription::new(name()).start_at(Position::TrimHorizon);
        for numbers in [0..100, 100..120] {
            scene.put(&scene.shard(0), numbers);
            let broker = scene.noting(if is_pushed { subscription() } else { polled() });
            broker.run(scene.once()).await.unwrap();
            // The stored iterator expires, so the next run opens the shard at its checkpoint.
            sleep(secs(400)).await;
        }
        assert_eq!(scene.notes.all(), texts(0..120), "pushed: {is_pushed}");
        let row = scene.table.row(&scene.shard(0)).await;
        assert_eq!(row.checkpoint.unwrap().as_str(), "120");
    }
}
