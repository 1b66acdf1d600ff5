//! Compares the archive's objects with the stream, line by line.

use std::io::{BufRead, BufReader, Seek, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::Result;
use crate::scene::Traffic;
use crate::services::s3::{Object, State};
use crate::stream::{self, Position};
use crate::timeline::Timeline;

#[derive(Default)]
pub struct Audit {
    pub objects: usize,
    /// In bytes.
    pub largest: usize,
    /// From a window's end until its object was written.
    pub longest_delay: Duration,
    /// Windows that have no object yet, because the reader is behind.
    pub late: usize,
    /// Objects that have the wrong lines, or belong to no window.
    pub wrong: usize,
}

/// Expects one object for each shard and each window that has ended in the steady state or before.
pub fn audit(
    s3: &State,
    traffic: &Traffic,
    timeline: &Timeline,
    window: Duration,
) -> Result<Audit> {
    let objects = Vec::from_iter(s3.objects.iter().filter(|(path, _)| path.contains("/data/")));
    let largest = objects.iter().map(|(_, object)| object.size()).max().unwrap_or(0);
    let mut audit = Audit { objects: objects.len(), largest, ..Audit::default() };

    let window_ms = window.as_millis() as i64;
    let first_end = window_ms - timeline.epoch_ms % window_ms;
    let ends = (first_end..timeline.window.end.as_millis() as i64).step_by(window_ms as usize);
    let mut found = 0;
    for shard in 0..traffic.shards {
        let mut first = Position { shard, index: 0 };
        for end_ms in ends.clone() {
            let next = traffic.first_since(shard, end_ms, timeline.deadline);
            let name = format!("-{first}.json.gz");
            match objects.iter().find(|(path, _)| path.ends_with(&name)) {
                Some((_, object)) => {
                    found += 1;
                    let end = Duration::from_millis(end_ms as u64);
                    audit.longest_delay = audit.longest_delay.max(object.written_at - end);
                    audit.wrong += usize::from(!has_lines(object, first, next)?);
                }
                None => audit.late += 1,
            }
            first.index = next;
        }
    }
    audit.wrong += objects.len() - found;
    Ok(audit)
}

/// Whether gzip finds exactly the records from `first` up to the index `end` in the object.
fn has_lines(object: &Object, first: Position, end: u64) -> Result<bool> {
    let mut file = tempfile::tempfile()?;
    object.chunks.iter().try_for_each(|chunk| file.write_all(chunk))?;
    file.rewind()?;
    let mut gzip = Command::new("gzip").arg("-d").stdin(file).stdout(Stdio::piped()).spawn()?;

    let lines = BufReader::new(gzip.stdout.take().ok_or("gzip has no output")?).lines();
    let expected = (first.index..end).map(|index| stream::order(Position { index, ..first }));
    let is_equal = lines.map_while(Result::ok).eq(expected);
    Ok(gzip.wait()?.success() && is_equal)
}
