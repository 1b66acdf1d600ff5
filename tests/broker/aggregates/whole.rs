//! Lanes and parking go by the partition key, which a whole aggregate does not have for its records.

use super::*;
use crate::support::warnings::Warnings;

/// The warnings of a run over two shards with three records each.
async fn warnings(subscription: Subscription, are_aggregates: bool) -> String {
    let scene = Scene::new(2);
    for shard in [0, 0, 0, 1, 1, 1] {
        let data = if are_aggregates { aggregate(5).seal().to_vec() } else { b"plain".to_vec() };
        scene.stream.put(&scene.shard(shard), "a", data).unwrap();
    }
    let warnings = Warnings::listen();
    noting(&scene, &Seen::default(), subscription, "").run(scene.once()).await.unwrap();
    warnings.text()
}

#[seeded::test]
async fn whole_aggregates_under_lanes_or_parking_are_warned_of_once() {
    let lanes = subscription().parallelization_factor(NonZeroUsize::new(3).unwrap());
    let parking = subscription().on_failure(Discard).park_failing_keys(true);
    for (by_key, setting) in [(lanes, "ParallelizationFactor"), (parking, "ParkFailingKeys")] {
        let text = warnings(by_key.clone().deaggregate(false), true).await;
        assert_eq!(text.matches("aggregate_keys_ignored").count(), 1, "{text}");
        assert!(text.contains(setting) && text.contains("Deaggregate=true"), "{text}");
        assert_eq!(text.contains("pause first"), setting == "ParkFailingKeys", "{text}");

        assert_eq!(warnings(by_key.clone().deaggregate(true), true).await, "");
        assert_eq!(warnings(by_key.deaggregate(false), false).await, "");
    }
    assert_eq!(warnings(subscription().deaggregate(false), true).await, "");
}
