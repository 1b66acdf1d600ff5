//! Where reading starts, resumes and ends.

mod clocks;
mod expired;
mod gaps;
mod opening;
mod resume;
mod stored_gaps;
mod until;

use std::time::Duration;

use crate::support::Scene;
use leasehold::Summary;
use tokio::time::advance;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// The number of calls of this kind that the stream has received.
fn calls(scene: &Scene, call: &str) -> u64 {
    scene.stream.calls().get(call).copied().unwrap_or_default()
}

/// One run from the trim horizon until it has caught up.
async fn read_all(scene: &Scene) -> Summary {
    scene.noting(leasehold::Position::TrimHorizon).run(scene.once()).await.unwrap()
}

async fn pass(time: Duration) {
    advance(time).await;
}
