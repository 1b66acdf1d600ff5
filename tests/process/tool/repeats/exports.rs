//! The file that `--export --shard` makes of a FIFO queue, which counts its held-back messages only in total.

use super::*;
use crate::moto_destinations::queue;
use crate::tool::redrive::given_up;

/// Gives up one batch for each of these `shards`, in that order, and exports those of shard 0.
async fn export_of_shard_0(name: &str, shards: &[u32], is_whole: bool) {
    let mut fixture = Fixture::start(2).await;
    let queue = queue(&format!("exported-{name}.fifo")).await;
    let batches =
        (1..).zip(shards).map(|(number, shard)| failed(&fixture.world, *shard, &[number]));
    fixture.tool = given_up(&fixture.world, &queue.arn, &Vec::from_iter(batches)).await;

    let line = "redrive --shard 0 --export exported";
    let notes = fixture.scripted(line, if is_whole { 0 } else { 5 }).await.stderr;
    assert_eq!(notes.contains("LACK"), !is_whole, "{name}: {notes}");

    let stored = shards.iter().filter(|shard| **shard == 0).count();
    let exported = fixture.read("exported").lines().count();
    assert_eq!(exported == stored, is_whole, "{name}: {exported} of {stored}");
    assert_eq!(queue.bodies().await.len(), shards.len(), "{name}");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn export_of_a_shard_lacks_only_its_own_messages() {
    let first = [vec![0; 3], vec![1; 25]].concat();
    let last = [vec![1; 25], vec![0; 3]].concat();
    let around = [vec![0; 3], vec![1; 25], vec![0; 2]].concat();
    let too_many = [vec![0; 3], vec![1; 25], vec![0; 12]].concat();
    tokio::join!(
        export_of_shard_0("first", &first, true),
        export_of_shard_0("last", &last, true),
        export_of_shard_0("around", &around, true),
        export_of_shard_0("too-many", &too_many, false)
    );
}
