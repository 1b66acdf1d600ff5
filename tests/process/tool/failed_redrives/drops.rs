//! A skipped file whose records are not wanted, as in "Records await a redrive, but none is left" (§owed-is-shown).

use aws_sdk_dynamodb::types::AttributeValue::{M, N, S};

use super::*;
use crate::processes::now_ms;

const DROP: &str = "leasehold redrive --from saved --edit --apply --out-of-order --yes";

/// So many `records` have blocked the shard, and are now in the file `saved`. The editor deletes each numbered line.
async fn skipped(records: u64, tables: &str) -> Incident {
    let incident = Incident::start(1).await.with(TABLES, tables).editing_with("/^[0-9]/d");
    let sequences = put(&incident.world, records).await;
    let blocked = [
        ("since", N(now_ms().to_string())),
        ("cause", S("records".into())),
        ("error", S("KeyError".into())),
        ("first", S(sequences[0].clone())),
        ("last", S(sequences[sequences.len() - 1].clone())),
        ("records", N(records.to_string())),
    ];
    let blocked = M(blocked.map(|(name, value)| (name.to_owned(), value)).into());
    let row = [("blocked", blocked), ("lease_counter", N("1".into()))];
    let row = row.map(|(name, value)| (name.to_owned(), value)).into();
    incident.world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row).await;

    incident.scripted_in_shell("leasehold skip 0 --output saved", 0).await;
    assert_eq!(incident.owed().await, records);
    incident
}

#[tokio::test]
async fn editor_drops_a_batch_of_the_default_size() {
    for tables in ["", "lists"] {
        let incident = skipped(100, tables).await;
        incident.scripted_in_shell(DROP, 0).await;
        assert_eq!((incident.owed().await, incident.lambda.count("Invoke")), (0, 0));
    }
}

#[tokio::test]
async fn larger_batch_is_dropped_by_deleting_its_receipt() {
    for tables in ["", "lists"] {
        let incident = skipped(350, tables).await;
        let refusal = incident.scripted_in_shell(DROP, 5).await.error();
        assert!(refusal.contains("cannot edit more than 100 records"), "{refusal}");
        assert!(refusal.contains("Records await a redrive, but none is left"), "{refusal}");
        assert_eq!(incident.owed().await, 350);

        let status: Value =
            serde_json::from_str(&incident.scripted("status --json", 0).await.stdout).unwrap();
        let [key] = &status["owed"]["receipts"].as_array().unwrap()[..] else {
            panic!("{status:#}")
        };
        incident.world.dynamo.delete_row(TABLE, key.as_str().unwrap()).await;
        assert_eq!((incident.owed().await, incident.lambda.count("Invoke")), (0, 0));
        assert!(handled(&incident.world).await.is_empty());
    }
}
