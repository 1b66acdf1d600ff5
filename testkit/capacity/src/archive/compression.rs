//! The CPU time of the archive's compression alone.

use std::io::Write;
use std::time::{Duration, Instant};

use flate2::write::GzEncoder;
use nix::time::ClockId;

use super::BATCH_SIZE;
use crate::{Result, orders};

/// As in the example.
const LEVEL: u32 = 2;
const PAUSE: Duration = Duration::from_secs(3);

pub struct Compression {
    pub cpu_seconds_per_gb: f64,
    pub ratio: f64,
}

/// Compresses a batch now and then for `length`, so that it meets the same noise as the trials.
pub async fn measure(length: Duration) -> Result<Compression> {
    let lines = String::from_iter((0..BATCH_SIZE as u64).map(|seed| orders::order(seed) + "\n"));
    let thread_time = || ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from);

    let started = Instant::now();
    let mut cpu = Duration::ZERO;
    let mut bytes_in = 0;
    let mut bytes_out = 0;
    while started.elapsed() < length {
        tokio::time::sleep(PAUSE).await;
        let before = thread_time()?;
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::new(LEVEL));
        encoder.write_all(lines.as_bytes())?;
        bytes_out += encoder.finish()?.len();
        cpu += thread_time()? - before;
        bytes_in += lines.len();
    }
    Ok(Compression {
        cpu_seconds_per_gb: cpu.as_secs_f64() / (bytes_in as f64 / 1e9),
        ratio: bytes_in as f64 / bytes_out as f64,
    })
}
