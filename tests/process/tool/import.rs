//! What `import` says about the KCL and its checkpoints.

use aws_sdk_dynamodb::types::AttributeValue::{N, S};
use leasehold::Aggregate;

use super::*;
use crate::processes::put;

const PACKED: &str = "your handler will get them PACKED";

/// Stores the KCL's only lease in the table `kcl`, without an owner.
async fn checkpoint_at(world: &World, sequence: &str) {
    let lease = [
        ("leaseKey", S(SHARD.into())),
        ("checkpoint", S(sequence.into())),
        ("checkpointSubSequenceNumber", N("1".into())),
    ];
    let lease = lease.map(|(name, value)| (name.to_owned(), value));
    let request = world.dynamo.client().put_item().table_name("kcl");
    request.set_item(Some(lease.into())).send().await.unwrap();
}

#[tokio::test]
async fn import_warns_only_of_aggregates_that_would_stay_packed() {
    let world = world(1).await;
    world.dynamo.create_table("kcl", "leaseKey", None).await;
    let plain = put(&world, b"plain").await;
    let aggregate = put(&world, &Aggregate::default().user("a", "1").user("b", "2").seal()).await;
    let packing = Tool::of(&world).with("LEASEHOLD_HANDLER", "lambda:billing");
    let unpacking = packing.clone().with("LEASEHOLD_DEAGGREGATE", true);

    for (tool, checkpoint, warns) in
        [(&packing, &aggregate, true), (&unpacking, &aggregate, false), (&packing, &plain, false)]
    {
        checkpoint_at(&world, checkpoint).await;
        let [_, warnings] = tool.run("import --from kcl", 0).await;
        assert_eq!(warnings.contains(PACKED), warns, "{warnings}");
    }
}

#[tokio::test]
async fn import_claims_only_what_it_has_seen() {
    let world = world(1).await;
    world.dynamo.create_table("kcl", "leaseKey", None).await;
    checkpoint_at(&world, &put(&world, b"plain").await).await;
    let plan = Tool::of(&world).ok("import --from kcl").await;
    assert!(plan.contains("No renewal of the KCL's leases was seen."), "{plan}");
    assert!(!plan.contains("stopped"), "{plan}");
}

#[tokio::test]
async fn lease_at_latest_needs_a_start() {
    let world = world(1).await;
    world.dynamo.create_table("kcl", "leaseKey", None).await;
    checkpoint_at(&world, "LATEST").await;
    let waiting = put(&world, b"after the KCL has stopped").await;
    let tool = Tool::of(&world);

    let plan = tool.fails("import --from kcl --apply --yes", 2, "nothing was changed").await;
    assert!(plan.contains("give a time before the KCL stopped with --start-at"), "{plan}");
    tool.run("import --from kcl --apply --start-at latest", 5).await;
    assert!(world.dynamo.rows(TABLE).await.is_empty());

    tool.ok("import --from kcl --apply --start-at 10m").await;
    assert_eq!(handled(&world).await, [waiting]);
}
