//! How often a redrive without transactions calls the lease table. With `--nocapture`, this prints the counts.

use super::*;

const SHARDS: u32 = 4;
const BATCHES: u64 = 100;

#[tokio::test]
async fn marks_of_100_batches_take_one_read_and_only_a_file_writes_them() {
    let redrive = async |from: &str| {
        let incident = Incident::start(SHARDS as usize).await;
        for number in 0..BATCHES {
            incident.store(&incident.own_batch(number as u32 % SHARDS, &[number + 1], &[]));
        }
        let proxy = &incident.world.dynamo_proxy;
        let reads =
            proxy.rule(Rule::on("BatchGetItem").containing(":receipt:").change_reply(|_| {}));
        proxy.reset_counts();
        incident
            .scripted_in_shell(&format!("leasehold redrive {from} --apply --out-of-order"), 0)
            .await;
        println!("{from}: {:?}", proxy.counts());
        assert_eq!(incident.applied().await.len() as u64, BATCHES);

        let rows = incident.world.dynamo.rows(TABLE).await;
        let marked = rows.values().filter(|row| row.contains_key("marked")).count() as u64;
        [reads.hits(), marked, proxy.counts().values().sum::<u64>() / BATCHES]
    };
    // The reads of marks, the rows with marks, and all calls for each batch.
    assert_eq!(
        [redrive(BUCKET).await, redrive(UNPARK).await, redrive(FILE).await],
        [[1, 0, 0], [1, 0, 0], [1, BATCHES, 1]]
    );
}
