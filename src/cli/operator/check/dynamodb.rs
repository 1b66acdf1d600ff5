//! The calls that reading a DynamoDB table's stream takes.

use super::{Access, Probe};
use crate::cli::operator::retry::retry;
use crate::source::{DynamoStreamsSource, KinesisApi, Start, StreamName};

const ACTIONS: [&str; 3] =
    ["dynamodb:DescribeStream", "dynamodb:GetShardIterator", "dynamodb:GetRecords"];

/// A probe for each call, and a sentence about the stream if it could be described.
pub(crate) async fn probes(
    source: &DynamoStreamsSource,
    named: &StreamName,
) -> (Vec<Probe>, Option<String>) {
    let mut probes = Vec::new();
    let mut sentence = None;
    let resource = format!("stream {named}");
    let found = retry(|| source.resolve(named)).await;
    if !named.is_pinned() {
        let table = format!("table {}", named.table().unwrap_or_default());
        probes.push(Probe::of("dynamodb:DescribeTable", &table, &found));
    }
    let before = probes.len();
    let each_call = async {
        let stream = &found.ok()?;
        let described = retry(|| async {
            Ok::<_, crate::source::SourceError>((
                source.view_type(stream).await?,
                source.list_shards(stream).await?,
            ))
        })
        .await;
        probes.push(Probe::of(ACTIONS[0], &resource, &described));
        let ((view_type, is_enabled), shards) = described.ok()?;
        let state = if is_enabled { "enabled" } else { "disabled" };
        sentence =
            Some(format!("The stream {stream:?} is {state}, with the view type {view_type}."));
        let shard = &shards.last()?.id;
        let opened = retry(|| source.iterator(stream, shard, &Start::TrimHorizon)).await;
        probes.push(Probe::of(ACTIONS[1], &resource, &opened));
        let iterator = opened.ok()?;
        probes.push(Probe::of(
            ACTIONS[2],
            &resource,
            &retry(|| source.records(stream, &iterator, 1)).await,
        ));
        Some(())
    };
    each_call.await;
    let untried = ACTIONS.into_iter().skip(probes.len() - before);
    probes.extend(untried.map(|action| Probe {
        action,
        resource: resource.clone(),
        access: Access::Untried,
    }));
    (probes, sentence)
}
