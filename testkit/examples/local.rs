//! Local stand-ins for development: Kinesis on port 4567, DynamoDB on port 8000, with the stream
//! `orders` (four shards), the table `orders` with a stream, the table `counts` and the lease table
//! `leases`. The stream starts empty. `--produce` puts that many records a second, up to any `--total`.
//!
//! ```text
//! make local
//! make local LOCAL="--produce 200"
//! make local LOCAL="--produce 5000 --total 100000"
//! ```
//!
//! It prints `ready` once everything is up and ends with Ctrl-C, with SIGTERM, or when its input is a
//! pipe that closes. `http://127.0.0.1:4568/status` shows each shard's owner, and `/counts` the numbers
//! in that table.

use std::sync::Arc;

use axum::{Json, Router, extract::State, routing::get};
use clap::Parser;
use leasehold_testkit::local::Local;
use leasehold_testkit::{dynamo, kinesis};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// Local stand-ins for Kinesis and DynamoDB, with the stream `orders` and the tables `orders`, `counts` and `leases`.
#[derive(Debug, Parser)]
#[command(name = "local")]
struct Options {
    /// Records put per second
    #[arg(long, default_value_t = 0)]
    produce: u64,
    /// Stop putting after so many records
    #[arg(long)]
    total: Option<u64>,
    /// Listen on free ports, and print their URLs as JSON before `ready`
    #[arg(long)]
    free_ports: bool,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let Options { produce, total, free_ports } = Options::parse();
    let port = |usual: u16| if free_ports { 0 } else { usual };
    let listener = TcpListener::bind(("127.0.0.1", port(4568))).await;
    let listener =
        listener.map_err(|error| format!("port 4568: {error}: is `make local` running?"))?;
    let kinesis = kinesis::Options::default().port(port(4567));
    let dynamo = dynamo::Options::default().port(port(8000));
    let local = Arc::new(Local::start(kinesis, dynamo).await);
    if free_ports {
        let status = format!("http://{}/status", listener.local_addr()?);
        println!(
            "{}",
            json!({ "kinesis": local.kinesis.url(), "dynamodb": local.dynamo.url(), "status": status })
        );
    }
    let producer = local.clone();
    let producing =
        tokio::spawn(async move { producer.produce(produce, total.unwrap_or(u64::MAX)).await });
    let routes = Router::new()
        .route("/status", get(status))
        .route("/counts", get(counts))
        .with_state(local.clone());
    let serving = tokio::spawn(axum::serve(listener, routes).into_future());
    println!("ready");

    until_stopped().await?;
    producing.abort();
    serving.abort();
    println!("{}", json!({ "put": local.put().total }));
    Ok(())
}

async fn status(State(local): State<Arc<Local>>) -> Json<Value> {
    let shards = local.status().await;
    Json(json!({ "put": local.put().total, "shards": shards }))
}

async fn counts(State(local): State<Arc<Local>>) -> String {
    format!("{}\n", json!(local.counts().await))
}

/// Returns on Ctrl-C, on SIGTERM, or when standard input is a pipe that closes.
async fn until_stopped() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let closed = async {
        use std::os::unix::fs::FileTypeExt;
        let is_pipe = |kind: std::fs::FileType| kind.is_fifo();
        if !std::fs::metadata("/dev/stdin").is_ok_and(|input| is_pipe(input.file_type())) {
            std::future::pending::<()>().await;
        }
        let mut byte = [0];
        while matches!(tokio::io::stdin().read(&mut byte).await, Ok(1)) {}
    };
    tokio::select! {
        result = tokio::signal::ctrl_c() => result,
        _ = terminate.recv() => Ok(()),
        () = closed => Ok(()),
    }
}
