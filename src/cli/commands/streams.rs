//! `leasehold streams`: lists the streams of an account and region.

use std::time::Duration;

use aws_sdk_kinesis::Client;
use aws_sdk_kinesis::types::StreamDescriptionSummary;
use serde::Serialize;
use tokio::time::interval;

use crate::cli::args::global::GlobalArguments;
use crate::cli::operator::streams::{describe, list};
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::text::{ProgressDisplay, progress, say_json, say_table, warn};
use crate::cli::session::Account;
use crate::source::StreamName;

/// The time between descriptions. Running consumers share the account's limit for that call.
const PACE: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(super) struct StreamsArguments {
    /// Print one line of JSON for each stream
    #[arg(long)]
    json: bool,
}

/// A line of `--json`. Only the name is known of a stream that may not be described.
#[derive(Default, Serialize)]
struct ListedStream {
    stream: String,
    arn: Option<String>,
    status: Option<String>,
    open_shards: Option<i32>,
    mode: Option<String>,
    retention_hours: Option<i32>,
}

impl From<StreamDescriptionSummary> for ListedStream {
    fn from(summary: StreamDescriptionSummary) -> Self {
        Self {
            stream: summary.stream_name,
            arn: Some(summary.stream_arn),
            status: Some(summary.stream_status.as_str().to_ascii_lowercase()),
            open_shards: Some(summary.open_shard_count),
            mode: summary.stream_mode_details.map(|it| it.stream_mode.as_str().to_lowercase()),
            retention_hours: Some(summary.retention_period_hours),
        }
    }
}

impl ListedStream {
    fn row(self) -> [String; 5] {
        let retention = self.retention_hours.map(|hours| match hours {
            48.. if hours % 24 == 0 => format!("{}d", hours / 24),
            _ => format!("{hours}h"),
        });
        let shards = self.open_shards.map(|shards| shards.to_string());
        [Some(self.stream), self.status, shards, self.mode, retention]
            .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    }
}

pub(super) async fn run(
    global: &GlobalArguments,
    options: StreamsArguments,
) -> Result<(), ToolError> {
    let account = Account::open(global).await?;
    let kinesis = account.kinesis().await?;
    let mut streams = Vec::new();
    if let Some(names) = &global.stream {
        for name in names.split(',') {
            let stream = account.only_stream(Some(&name.to_owned()))?;
            if stream.table().is_some() {
                let text = format!(
                    "streams lists only Kinesis streams: `leasehold check` describes {stream}"
                );
                return Err(ToolError::new(Exit::Usage, text));
            }
            streams.push(describe(&kinesis, &stream).await?.into());
        }
    } else {
        streams = describe_all(&kinesis, list(&kinesis).await?).await?;
    }
    if streams.is_empty() {
        let region = account.aws.region().map(ToString::to_string).unwrap_or_default();
        progress(format!("note: this account has no stream in {region}; check --region"));
    }
    if options.json {
        return streams.iter().try_for_each(say_json);
    }
    let header = ["STREAM", "STATUS", "SHARDS", "MODE", "RETENTION"];
    say_table(header, streams.into_iter().map(ListedStream::row))
}

async fn describe_all(
    kinesis: &Client,
    names: Vec<StreamName>,
) -> Result<Vec<ListedStream>, ToolError> {
    let display = ProgressDisplay::start("Describing the streams");
    let mut streams = Vec::new();
    let mut pace = interval(PACE);
    let mut denial = None;
    for (done, name) in names.iter().enumerate() {
        display.set(format!("{done} of {} streams", names.len()));
        pace.tick().await;
        match describe(kinesis, name).await {
            Ok(summary) => streams.push(summary.into()),
            // It was deleted after the listing.
            Err(error) if error.exit == Exit::NotFound => {}
            Err(error) if error.exit == Exit::Denied => {
                streams.push(ListedStream { stream: name.to_string(), ..ListedStream::default() });
                denial.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    denial.iter().for_each(|error| warn(format!("some streams have no details: {error}")));
    Ok(streams)
}
