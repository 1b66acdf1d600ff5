//! A long-running service: it reads until SIGTERM or SIGINT, gives its shards back, and answers `GET /health`.

mod health;

use std::process::ExitCode;
use std::time::Duration;

use leasehold::{Batch, CancellationToken, Environment, Reason, Record, ResultExt, each_with};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use self::health::Health;

/// How often it looks whether a paused stream was resumed.
const WHILE_PAUSED: Duration = Duration::from_secs(5);

async fn handle((): (), _: Batch, record: Record) -> anyhow::Result<()> {
    println!("handled {}: {}", record.sequence, std::str::from_utf8(&record.data).or_invalid()?);
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().json().flatten_event(true).with_writer(std::io::stderr).init();
    match serve().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the service failed");
            ExitCode::FAILURE
        }
    }
}

async fn serve() -> Result<(), Box<dyn std::error::Error>> {
    let stop = stop_on_signal()?;
    let env = Environment::load().await?;

    let health = Health::new(stop.clone());
    let address = std::env::var("HEALTH_ADDRESS").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let listener = TcpListener::bind(&address).await;
    let listener = listener.map_err(|error| format!("HEALTH_ADDRESS={address}: {error}"))?;
    tracing::info!(address = %listener.local_addr()?, "listening");
    tokio::spawn(axum::serve(listener, health.router()).into_future());

    let broker = env.broker(each_with((), handle))?.observe(move |metrics| health.note(&metrics));
    while !stop.is_cancelled() {
        let summary = broker.run(env.run().stopped_by(stop.clone())).await?;
        tracing::info!(records = summary.records, reason = ?summary.reason, "the run ended");
        // A pause ends the run. If it ended the process too, that would be restarted again and again.
        if summary.reason != Reason::Paused {
            break;
        }
        stop.run_until_cancelled(tokio::time::sleep(WHILE_PAUSED)).await;
    }
    Ok(())
}

/// A token that SIGTERM and SIGINT cancel.
fn stop_on_signal() -> std::io::Result<CancellationToken> {
    let stop = CancellationToken::new();
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let (mut signal, stop) = (signal(kind)?, stop.clone());
        tokio::spawn(async move {
            signal.recv().await;
            stop.cancel();
        });
    }
    Ok(stop)
}
