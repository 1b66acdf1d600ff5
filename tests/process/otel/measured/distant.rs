//! Short runs with a distant collector, and a freeze after each reply.

use std::time::Duration;

use leasehold_testkit::runtime::Invocation;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::otel::collector::{Behaviour, Collector};
use crate::otel::{ENDPOINT, events, function, world_with};
use crate::processes::{frozen, secs};

const ROUND_TRIP: Duration = Duration::from_millis(150);

/// Longer than the pool trusts an idle connection.
const FREEZE: Duration = Duration::from_secs(21);

/// Forwards to `url`. A connection takes two round trips, as for TCP and TLS, and each response one.
async fn distant(url: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (own, upstream) = (listener.local_addr().unwrap(), url.replace("http://", ""));
    let forward = async |client: TcpStream, upstream: String| -> std::io::Result<()> {
        sleep(ROUND_TRIP * 2).await;
        let (mut requests, mut to_client) = client.into_split();
        let (mut responses, mut to_server) = TcpStream::connect(upstream).await?.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
        let mut response = vec![0; 4096];
        while let length @ 1.. = responses.read(&mut response).await? {
            sleep(ROUND_TRIP).await;
            to_client.write_all(&response[..length]).await?;
        }
        Ok(())
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, upstream.clone()));
        }
    });
    format!("http://{own}")
}

#[tokio::test]
#[ignore = "takes over a minute: make bench NAME=otel"]
async fn short_runs_are_exported_before_their_reply() {
    let (world, collector) = (world_with(1, 10).await, Collector::start(Behaviour::Accepts));
    let function = function(&world).env(ENDPOINT, distant(&collector.url).await);
    let function = function.env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "false").spawn().await;
    for runs in 1..=4 {
        function.invoke(Invocation::default().within(secs(3))).await.expect("the run succeeds");
        frozen(&function).await;
        assert_eq!((collector.spans("run").len(), collector.metrics().len()), (runs, runs));
        sleep(if runs < 4 { FREEZE } else { Duration::ZERO }).await;
        function.thaw();
    }
    println!("flushes that timed out: {}", events(&function, "otel_flush_timed_out").len());
}
