//! The operations, as the API reference of DynamoDB Streams describes them.

use std::time::Duration;

use serde_json::{Value, json};

use super::log::{Listing, Shard, Slot, Stream};
use super::{Reply, State};

const SHARDS_PER_PAGE: usize = 100;
const LISTINGS_PER_SECOND: usize = 10;
const RECORDS_PER_PAGE: u64 = 1_000;
const BYTES_PER_PAGE: usize = 1 << 20;
const ITERATOR_LIFE: Duration = Duration::from_secs(15 * 60);

/// A success, or an error.
type Answer = Result<Reply, Reply>;

pub(super) fn answer(state: &State, operation: &str, request: &Value) -> Answer {
    match operation {
        "DescribeTable" => describe_table(state, request),
        "DescribeStream" => describe_stream(state, request),
        "GetShardIterator" => get_shard_iterator(state, request),
        "GetRecords" => get_records(state, request),
        _ => Err(Reply::error("UnknownOperationException", operation)),
    }
}

fn not_found(what: &str) -> Reply {
    Reply::error("ResourceNotFoundException", &format!("Requested resource not found: {what}"))
}

fn invalid(message: &str) -> Reply {
    Reply::error("ValidationException", message)
}

fn trimmed() -> Reply {
    Reply::error(
        "TrimmedDataAccessException",
        "The data you are trying to access has been trimmed.",
    )
}

fn describe_table(state: &State, request: &Value) -> Answer {
    let name = request["TableName"].as_str().and_then(|name| name.rsplit('/').next());
    let latest = state.streams.iter().rfind(|stream| Some(stream.table.as_str()) == name);
    let stream =
        latest.filter(|stream| stream.has_table).ok_or_else(|| not_found("Table not found"))?;
    let mut table = json!({ "TableName": name, "TableStatus": "ACTIVE" });
    if stream.is_named && !stream.is_gone {
        table["LatestStreamArn"] = json!(stream.arn);
    }
    Ok(Reply::ok(json!({ "Table": table })))
}

fn find_stream<'a>(state: &'a State, arn: &Value) -> Result<&'a Stream, Reply> {
    let stream = state.streams.iter().find(|stream| *arn == *stream.arn && !stream.is_gone);
    stream.ok_or_else(|| not_found("Stream not found"))
}

fn find_shard<'a>(stream: &'a Stream, id: &Value) -> Result<&'a Shard, Reply> {
    let shard = stream.shards.iter().find(|shard| *id == *shard.id && !shard.is_gone);
    shard.ok_or_else(|| not_found("Shard does not exist"))
}

fn describe_stream(state: &State, request: &Value) -> Answer {
    let recent = state.calls.iter().rev().take_while(|call| call.at.elapsed().as_secs() < 1);
    if recent.filter(|call| call.operation == "DescribeStream").count() >= LISTINGS_PER_SECOND {
        return Err(Reply::error("ThrottlingException", "Rate exceeded"));
    }
    let stream = find_stream(state, &request["StreamArn"])?;
    let parent =
        request["ShardFilter"]["ShardId"].as_str().filter(|_| !state.options.ignores_filter);
    let after = request["ExclusiveStartShardId"].as_str();
    let limit = request["Limit"].as_u64().map_or(SHARDS_PER_PAGE, |limit| limit as usize);
    let mut listed = stream.shards.iter().filter(|shard| {
        let is_wanted = parent.is_none_or(|parent| shard.parent.as_deref() == Some(parent));
        let exists = !shard.is_gone || shard.listing == Listing::Lingering;
        is_wanted && exists && Some(shard.id.as_str()) > after
    });
    // Omitted shards count towards the limit, so a page may be short, or even empty, and not be the last.
    let page: Vec<_> = listed.by_ref().take(limit.min(SHARDS_PER_PAGE)).collect();
    let shown = page.iter().filter(|shard| shard.listing != Listing::Omitted);
    Ok(Reply::ok(json!({ "StreamDescription": {
        "StreamArn": stream.arn,
        "StreamStatus": if stream.is_enabled { "ENABLED" } else { "DISABLED" },
        "StreamViewType": stream.view_type,
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "CreationRequestDateTime": stream.created.as_millis() as f64 / 1e3,
        "TableName": stream.table,
        "Shards": shown.map(|shard| listing_entry(shard)).collect::<Vec<_>>(),
        "LastEvaluatedShardId": listed.next().and(page.last()).map(|shard| &shard.id),
    }})))
}

fn listing_entry(shard: &Shard) -> Value {
    json!({
        "ShardId": shard.id,
        "ParentShardId": shard.parent,
        "SequenceNumberRange": {
            "StartingSequenceNumber": shard.starting_sequence,
            "EndingSequenceNumber": shard.ending_sequence.as_ref().filter(|_| shard.listing != Listing::Open),
        },
    })
}

fn iterator(state: &State, stream: &Stream, shard: &Shard, slot: usize) -> String {
    format!("{}|{}|{slot}|{}", stream.arn, shard.id, state.now().as_millis())
}

fn get_shard_iterator(state: &State, request: &Value) -> Answer {
    let stream = find_stream(state, &request["StreamArn"])?;
    let shard = find_shard(stream, &request["ShardId"])?;
    let slot = match request["ShardIteratorType"].as_str().unwrap_or_default() {
        "TRIM_HORIZON" => shard.trimmed,
        "LATEST" => shard.slots.len(),
        "AT_SEQUENCE_NUMBER" => slot_of(shard, &request["SequenceNumber"])?,
        "AFTER_SEQUENCE_NUMBER" => slot_of(shard, &request["SequenceNumber"])? + 1,
        "AT_TIMESTAMP" if !state.options.rejects_timestamps => {
            let time = request["Timestamp"].as_f64();
            let time = time.filter(|time| *time <= state.now().as_secs_f64());
            let time = time.ok_or_else(|| invalid("The timestamp is in the future"))?;
            shard.slots.partition_point(|slot| (slot.second as f64) < time).max(shard.trimmed)
        }
        _ => return Err(invalid("Value at 'shardIteratorType' failed to satisfy constraint")),
    };
    Ok(Reply::ok(json!({ "ShardIterator": iterator(state, stream, shard, slot) })))
}

fn slot_of(shard: &Shard, sequence: &Value) -> Result<usize, Reply> {
    let has_it =
        |slot: &Slot| slot.change.as_ref().is_some_and(|change| *sequence == *change.sequence);
    match shard.slots.iter().position(has_it) {
        Some(slot) if slot < shard.trimmed => Err(trimmed()),
        Some(slot) => Ok(slot),
        None => Err(invalid("Invalid SequenceNumber for the shard")),
    }
}

fn get_records(state: &State, request: &Value) -> Answer {
    let malformed = || invalid("Invalid ShardIterator");
    let parts: Vec<_> = request["ShardIterator"].as_str().unwrap_or_default().split('|').collect();
    let [arn, shard, slot, issued] = parts[..] else { return Err(malformed()) };
    let (Ok(start), Ok(issued)) = (slot.parse::<usize>(), issued.parse()) else {
        return Err(malformed());
    };
    let limit = request["Limit"].as_u64().unwrap_or(RECORDS_PER_PAGE);
    if limit > RECORDS_PER_PAGE {
        return Err(Reply::error("LimitExceededException", "The limit is more than 1000"));
    }
    if state.now() > Duration::from_millis(issued) + ITERATOR_LIFE {
        return Err(Reply::error("ExpiredIteratorException", "Iterator expired"));
    }
    let stream = find_stream(state, &json!(arn))?;
    let shard = find_shard(stream, &json!(shard))?;
    if start < shard.trimmed {
        return Err(trimmed());
    }
    let mut bytes = 0;
    let changes = shard.slots[start..].iter().map_while(|slot| slot.change.as_ref());
    let fits = |json: &&str| {
        let is_first = bytes == 0;
        bytes += json.len();
        is_first || bytes <= BYTES_PER_PAGE
    };
    let records: Vec<_> =
        changes.map(|change| change.json.as_str()).take(limit as usize).take_while(fits).collect();
    let end = (start + records.len().max(1)).min(shard.slots.len());
    let has_ended = shard.ending_sequence.is_some() && end == shard.slots.len();
    let next = match has_ended {
        true => String::new(),
        false => format!(r#""NextShardIterator":"{}","#, iterator(state, stream, shard, end)),
    };
    Ok(Reply::ok(format_args!(r#"{{{next}"Records":[{}]}}"#, records.join(","))))
}
