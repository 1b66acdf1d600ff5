//! Archives a stream in S3 as gzipped JSON lines, with each record exactly once.

mod bucket;
mod gzip;
mod handler;
mod json;
mod line;
mod names;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    handler::serve().await
}

#[cfg(test)]
mod tests;
