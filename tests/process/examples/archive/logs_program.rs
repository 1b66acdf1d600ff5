//! The archive of a project in which `lines/cloudwatch_logs.rs` has replaced `src/line.rs`.

#[path = "../../../../examples/archive/src/bucket.rs"]
mod bucket;
#[path = "../../../../examples/archive/src/gzip.rs"]
mod gzip;
#[path = "../../../../examples/archive/src/handler.rs"]
mod handler;
#[path = "../../../../examples/archive/src/json.rs"]
mod json;
#[path = "../../../../examples/archive/lines/cloudwatch_logs.rs"]
mod line;
#[path = "../../../../examples/archive/src/names.rs"]
mod names;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    handler::serve().await
}
