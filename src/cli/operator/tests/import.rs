//! §import-is-exact

use aws_sdk_dynamodb::types::AttributeValue::{self, N, S, Ss};

use super::*;
use crate::cli::operator::import::ImportPlan;
use crate::cli::operator::table::TableItem;
use crate::cli::operator::{import, moves, pause};
use crate::record::Aggregate;

fn lease(key: &str, checkpoint: &str, more: &[(&str, AttributeValue)]) -> TableItem {
    let usual = [
        ("leaseKey", S(key.into())),
        ("checkpoint", S(checkpoint.into())),
        ("checkpointSubSequenceNumber", N("0".into())),
    ];
    usual.iter().chain(more).map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
}

impl Site {
    async fn plan(
        &self,
        items: &[TableItem],
        start: Option<Position>,
    ) -> Result<ImportPlan, ToolError> {
        import::plan(&self.context, &self.survey().await, "kcl", items, start).await
    }

    async fn import(&self, items: &[TableItem], start: Option<Position>) -> Result<(), ToolError> {
        let survey = self.survey().await;
        let moves = self.plan(items, start).await?.moves(&survey, false)?;
        moves::apply(&self.context, &survey, &moves, Unwritten::default()).await.map(drop)
    }
}

#[seeded::test]
async fn run_continues_inside_an_aggregate() {
    for silence in [0, 30, 600] {
        for (user, expected) in [("0", "cde"), ("1", "de"), ("2", "e")] {
            let site = Site::new(1);
            site.put(0, "a");
            sleep(secs(silence)).await;
            let aggregate =
                Aggregate::default().user("k", "b").user("k", "c").user("k", "d").seal();
            let sequence = site.stream.put(&id(0), "k", aggregate).unwrap();
            site.put(0, "e");
            sleep(secs(600)).await;
            let items = [lease(
                &id(0),
                sequence.as_str(),
                &[("checkpointSubSequenceNumber", N(user.into()))],
            )];
            site.import(&items, None).await.unwrap();
            site.import(&items, None).await.unwrap();
            assert_eq!(site.run(Position::Latest).await, expected, "{silence} s, {user}");
            assert_fails(site.import(&items, None).await, Exit::Refused, "--overwrite");
        }
    }
}

#[seeded::test]
async fn sentinels_start_where_the_kcl_would() {
    for (sentinel, expected) in [("TRIM_HORIZON", "abc"), ("LATEST", "bc"), ("AT_TIMESTAMP", "bc")]
    {
        let site = Site::new(1);
        site.put(0, "a");
        sleep(secs(5)).await;
        let start = Some(Position::AtTimestamp(site.clock.wall()));
        // The child has no lease yet.
        site.stream.split(&id(0));
        site.put(1, "b");
        site.import(&[lease(&id(0), sentinel, &[])], start).await.unwrap();
        site.put(1, "c");
        sleep(secs(600)).await;
        assert_eq!(site.run(Position::Latest).await, expected, "{sentinel}");
    }
}

#[seeded::test]
async fn shards_without_a_lease_are_placed_by_their_lineage() {
    for start in [Position::Latest, Position::TrimHorizon] {
        let site = Site::new(1);
        site.put(0, "a");
        site.stream.split(&id(0));
        site.put(1, "b");
        let c = site.put(2, "c");
        site.put(2, "d");
        site.stream.merge(&id(1), &id(2));
        site.put(3, "e");
        sleep(secs(600)).await;
        let parent = [("parentShardId", Ss(vec![id(0)]))];
        site.import(
            &[lease(&id(1), "SHARD_END", &parent), lease(&id(2), c.as_str(), &parent)],
            None,
        )
        .await
        .unwrap();
        assert_eq!(site.run(start).await, "de");
    }
}

#[seeded::test]
async fn other_streams_of_a_multi_stream_table_are_skipped() {
    let site = Site::new(1);
    site.put(0, "a");
    // The shard was quiet for longer than the retention.
    sleep(2 * DAY).await;
    site.put(0, "bc");
    let of = |stream: &str, checkpoint| lease(&format!("{stream}:{}", id(0)), checkpoint, &[]);
    let items = [
        of("000000000000:other:1700000000", "2"),
        of("111111111111:orders:1700000000", "2"),
        of("000000000000:orders:1", "2"),
        of("000000000000:orders:2", "2"),
        of("000000000000:orders:1700000000", "1"),
    ];
    assert_fails(site.plan(&items[..2], None).await, Exit::NotFound, "no KCL leases");
    assert!(
        site.plan(&items[..3], None).await.unwrap().malformed.is_empty(),
        "any one epoch will do"
    );
    assert_eq!(site.plan(&items[..4], None).await.unwrap().malformed.len(), 2);
    // An epoch in milliseconds is the stream's even if our SDK has read that time a millisecond early.
    let in_millis =
        [of("000000000000:orders:1", "2"), of("000000000000:orders:1700000000401", "1")];
    assert!(site.plan(&in_millis, None).await.unwrap().malformed.is_empty());
    site.import(&items, None).await.unwrap();
    assert_eq!(site.run(Position::Latest).await, "bc");
}

#[seeded::test]
async fn every_malformed_row_is_listed() {
    let site = Site::new(8);
    let rows = [
        (lease("nonsense", "LATEST", &[]), "leaseKey"),
        (lease(&id(0), "12x", &[]), "sequence number"),
        (lease(&id(1), "1", &[("checkpointSubSequenceNumber", N("-1".into()))]), "checkpointSub"),
        (lease(&id(2), "", &[("checkpoint", N("1".into()))]), "not a string"),
        (lease(&id(3), "SHARD_END", &[]), "is open"),
        (lease(&id(4), "AT_TIMESTAMP", &[]), "--start-at"),
        (lease(&id(5), "LATEST", &[("parentShardId", Ss(vec![id(0)]))]), "not its parent"),
        (
            lease(&id(6), "LATEST", &[("ownerSwitchesSinceCheckpoint", S("x".into()))]),
            "ownerSwitches",
        ),
    ];
    let (mut items, parts): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    items.push(lease(&id(7), "TRIM_HORIZON", &[]));
    let listed = site.plan(&items, None).await.unwrap().malformed;
    assert!(
        listed.len() == parts.len()
            && listed.iter().zip(parts).all(|(row, part)| row.contains(part)),
        "{listed:#?}"
    );
    assert_fails(site.import(&items, None).await, Exit::Usage, "nothing was changed");
    assert_eq!(
        site.plan(&items[8..], None).await.unwrap().malformed.len(),
        7,
        "shards without a lease"
    );
}

#[seeded::test]
async fn interrupted_edit_still_needs_overwrite() {
    let site = Site::new(1);
    site.put(0, "a");
    site.run(Position::TrimHorizon).await;
    pause::set_pause(&site.context, |state| state.editing(true)).await.unwrap();
    let items = [lease(&id(0), "LATEST", &[])];
    assert_fails(site.import(&items, Some(Position::Latest)).await, Exit::Refused, "--overwrite");
}

#[seeded::test]
async fn repeated_import_keeps_the_time_of_latest() {
    let site = Site::new(2);
    let items = [0, 1].map(|shard| lease(&id(shard), "LATEST", &[]));
    site.link.loses_replies.store(false, Ordering::SeqCst);
    site.link.cut_after(2);
    assert_fails(site.import(&items, Some(Position::Latest)).await, Exit::Failed, "stays paused");
    site.put(0, "a");
    site.link.cut_after(usize::MAX);
    site.import(&items, Some(Position::Latest)).await.unwrap();
    assert_eq!(site.run(Position::Latest).await, "a");
}

#[seeded::test]
async fn one_listing_does_not_prove_that_an_unfinished_shard_is_gone() {
    let site = Site::new(2);
    let items = [0, 1].map(|shard| lease(&id(shard), "TRIM_HORIZON", &[]));
    let mut survey = site.survey().await;
    survey.shards.remove(&id(1));
    let plan = import::plan(&site.context, &survey, "kcl", &items, None).await;
    assert_fails(plan, Exit::Failed, "try again");
    site.stream.forget(&id(1));
    assert!(site.plan(&items, None).await.unwrap().notes[0].contains("UNFINISHED"));
}

#[seeded::test]
async fn only_a_start_at_latest_warns() {
    let site = Site::new(2);
    let items = [lease(&id(0), "LATEST", &[]), lease(&id(1), "TRIM_HORIZON", &[])];
    let survey = site.survey().await;
    let plan = site.plan(&items, Some(Position::Latest)).await.unwrap();
    let warning = plan.latest_warning(&survey).unwrap();
    assert!(warning.starts_with("1 of 2 shards"), "{warning}");
    let plan = site.plan(&items, Some(Position::TrimHorizon)).await.unwrap();
    assert_eq!(plan.latest_warning(&survey), None);
}

#[seeded::test]
async fn a_kcl_counts_as_running_only_while_it_renews() {
    let site = Site::new(1);
    let survey = site.survey().await;
    let table = |counter: u64| {
        let owned = [("leaseOwner", S("worker".into())), ("leaseCounter", N(counter.to_string()))];
        vec![lease(&id(0), "TRIM_HORIZON", &owned)]
    };
    for (renewal, expected) in [(secs(9), true), (DAY, false)] {
        let start = tokio::time::Instant::now();
        let scan = async || Ok(table(start.elapsed().as_secs() / renewal.as_secs()));
        assert_eq!(
            import::is_kcl_running(&site.context, &survey, &table(0), scan).await,
            Ok(expected)
        );
    }
}

#[seeded::test]
async fn expired_checkpoint_says_that_later_records_may_be_gone() {
    let site = Site::new(1);
    let checkpoint = site.put(0, "a");
    site.put(0, "b");
    sleep(DAY + secs(60)).await;
    let plan = site.plan(&[lease(&id(0), checkpoint.as_str(), &[])], None).await.unwrap();
    let moves = plan.moves(&site.survey().await, false).unwrap();
    assert_eq!(moves[0].notes, ["that record has expired, and later ones may have too"]);
}
