//! The commands that edit the lease table, against the DynamoDB and Kinesis stand-ins.

use aws_sdk_dynamodb::types::AttributeValue::{self, N, S, Ss};
use leasehold::time::Timestamp;
use leasehold_testkit::dynamo::Row;
use leasehold_testkit::proxy::Rule;

use super::*;
use crate::processes::{now_ms, number};

fn row(attributes: &[(&str, AttributeValue)]) -> Row {
    attributes.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
}

/// §reset-is-exact
#[tokio::test]
async fn function_starts_at_the_reset_position() {
    let world = world(1).await;
    let (tool, mut all) = (Tool::of(&world), put(&world, 5).await);
    assert!(tool.ok("reset --to latest").await.contains("Dry run"));
    assert!(world.dynamo.rows(TABLE).await.is_empty());

    world.dynamo_proxy.rule(Rule::on("UpdateItem").once().drop_reply());
    tool.ok("reset --to latest --apply --yes").await;
    let stored = world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await.unwrap();
    assert!(
        !stored.contains_key("checkpoint"),
        "other consumers expect only sequence numbers there"
    );
    let time = Timestamp::from_millis(number(&stored, "start_at").unwrap());
    all.extend(put(&world, 3).await);
    assert_eq!(handled(&world).await, all[5..]);
    for (position, first) in [
        ("--to trim_horizon".to_owned(), 0),
        (format!("--to {time}"), 5),
        (format!("--shard 0 --at {}", all[2]), 2),
        (format!("--shard {SHARD} --after {}", all[2]), 3),
    ] {
        tool.ok(&format!("reset {position} --apply")).await;
        assert_eq!(handled(&world).await, all[first..], "{position}");
    }
}

#[tokio::test]
async fn held_shard_is_shown_and_refused_until_released() {
    let world = world(1).await;
    let (tool, key) = (Tool::of(&world), format!("{STREAM}:{SHARD}"));
    let (expiry, parked) =
        (N((now_ms() + 3_600_000).to_string()), Ss(vec!["a".into(), "b\n".into()]));
    let held =
        row(&[("lease_owner", S("run-7".into())), ("lease_expiry", expiry), ("parked", parked)]);
    world.dynamo.put_row(TABLE, &key, held).await;
    world.dynamo.put_row(TABLE, STREAM, row(&[("paused", AttributeValue::Bool(true))])).await;

    let status: Value = serde_json::from_str(&tool.ok("status --json").await).unwrap();
    let shard = &status["shards"][0];
    assert!(
        status["paused"] == true && shard["state"] == "held" && shard["owner"] == "run-7",
        "{status}"
    );
    let page = include_str!("../../../docs/internals/tool.md");
    let documented = String::from_iter(
        page.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next()),
    );
    for field in [&status, shard].into_iter().flat_map(|object| object.as_object().unwrap().keys())
    {
        assert!(documented.contains(&format!("`{field}`")), "{field}");
    }
    tool.ok("resume").await;
    assert!(!tool.ok("status").await.contains("PAUSED"));
    tool.ok("parked --release a --yes").await;
    assert!(tool.ok("parked").await.ends_with(&format!("KEY\n{SHARD}  b\\n\n")));

    for line in ["reset --to latest --apply", "release --shard 0", "pause --wait --timeout 1"] {
        tool.fails(line, 5, "held by run-7").await;
    }
    tool.ok("release --shard 0 --force").await;
    assert!(tool.ok("reset --to trim_horizon --apply").await.contains("is paused"));
}

/// §import-is-exact: covers the rows of KCL 2, of KCL 3 in multi-stream mode, and of KCL 3.5 with
/// its single table.
#[tokio::test]
async fn function_continues_from_imported_kcl_positions() {
    let world = world(1).await;
    let (tool, all) = (Tool::of(&world), put(&world, 6).await);
    let multi =
        format!("{}:{STREAM}:1:{SHARD}", world.kinesis.arn(STREAM).split(':').nth(4).unwrap());
    let put_item = async |table: &str, item: Row| {
        world
            .dynamo
            .client()
            .put_item()
            .table_name(table)
            .set_item(Some(item))
            .send()
            .await
            .unwrap();
    };
    let others = [
        "STREAM",
        "LEADER",
        "WORKER_METRIC_STATS",
        "CLIENT_VERSION_MIGRATION",
        "TABLE_MIGRATION",
        "NEW",
    ];
    for (table, done, key, more, others) in [
        ("kcl2", 3, SHARD, ("leaseOwner", S("worker".into())), &[][..]),
        ("kcl3", 1, multi.as_str(), ("throughputKBps", N("1.5".into())), &[][..]),
        ("kcl3.5", 2, SHARD, ("entityType", S("LEASE".into())), &others[..]),
    ] {
        world.dynamo.create_table(table, "leaseKey", None).await;
        let mut lease =
            row(&[("leaseKey", S(key.into())), ("checkpoint", S(all[done].clone())), more]);
        let counts =
            ["checkpointSubSequenceNumber", "ownerSwitchesSinceCheckpoint", "leaseCounter"];
        lease.extend(row(&counts.map(|name| (name, N("0".into())))));
        put_item(table, lease).await;
        for kind in others {
            put_item(
                table,
                row(&["leaseKey", "entityType"].map(|name| (name, S(kind.to_string())))),
            )
            .await;
        }
        let out = tool.ok(&format!("import --from {table} --overwrite --apply")).await;
        assert_eq!(out.matches("skipped: 1 with entityType").count(), others.len());
        assert_eq!(handled(&world).await, all[done + 1..], "{table}");
    }
    let before = world.dynamo.rows(TABLE).await;
    tool.ok("import --from kcl3 --overwrite").await;
    put_item("kcl2", row(&[("leaseKey", S("shardId-000000000009".into()))])).await;
    let out = tool.fails("import --from kcl2 --overwrite --apply", 2, "nothing was changed").await;
    assert!(out.contains("shardId-000000000009: checkpoint is missing"), "{out}");
    assert_eq!(world.dynamo.rows(TABLE).await, before);
}

/// §clean-changes-no-position
#[tokio::test]
async fn clean_deletes_only_this_streams_finished_leftovers() {
    let world = world(1).await;
    let kept = ["orders2:shardId-7", "orders:shardId-8", "replay/orders:shardId-7"];
    for key in kept.into_iter().chain(["orders:shardId-7"]) {
        let checkpoint = if key.ends_with('7') { "SHARD_END" } else { "1" };
        world.dynamo.put_row(TABLE, key, row(&[("checkpoint", S(checkpoint.into()))])).await;
    }
    world.dynamo_proxy.rule(Rule::on("DeleteItem").once().drop_reply());
    let tool = Tool::of(&world);
    let (real, dry) = tokio::join!(tool.ok("clean --apply"), tool.ok("clean --namespace replay"));
    assert!(real.contains("Deleted 1 row") && dry.contains("to delete 1 row"), "{real}{dry}");
    assert_eq!(world.dynamo.rows(TABLE).await.into_keys().collect::<Vec<_>>(), kept);
}
