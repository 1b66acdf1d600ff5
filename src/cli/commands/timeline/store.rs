//! Keeps the events of a log within a fixed amount of memory.

use std::collections::HashMap;
use std::io;

use super::event::{EventKind, LaneKey, LogEvent, ShardResult};

/// The memory for events: about a million lease events.
const MAX_MIB: usize = 256;

/// The lines that only show that a run is alive, such as a handler's, are reduced to the first and last of each minute.
const MINUTE_MS: i64 = 60_000;

#[derive(Default)]
pub(super) struct EventStore {
    events: Vec<LogEvent>,
    /// The first and last time at which each run was alive, by minute.
    alive: HashMap<(String, i64), [i64; 2]>,
    bytes: usize,
    /// How many events were added, including those that were merged.
    pub(super) added: u64,
}

impl EventStore {
    pub(super) fn add(&mut self, events: Vec<LogEvent>) {
        for event in events {
            self.added += 1;
            let bytes = size_of::<LogEvent>() + event.run.len() + heap_size(&event.kind);
            if event.kind != EventKind::Alive {
                self.bytes += bytes;
                self.events.push(event);
                continue;
            }
            let [first, last] =
                self.alive.entry((event.run, event.at / MINUTE_MS)).or_insert_with(|| {
                    self.bytes += 2 * bytes;
                    [event.at; 2]
                });
            *first = event.at.min(*first);
            *last = event.at.max(*last);
        }
    }

    pub(super) fn check_size(&self) -> io::Result<()> {
        if self.bytes <= MAX_MIB << 20 {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the logs have more than {MAX_MIB} MiB of runs and lease events (about a million): give the logs of a \
             shorter period"
        )))
    }

    pub(super) fn into_events(mut self) -> Vec<LogEvent> {
        for ((run, _), times) in self.alive {
            self.events.extend(times.map(|at| LogEvent {
                at,
                kind: EventKind::Alive,
                run: run.clone(),
            }));
        }
        self.events
    }
}

fn heap_size(kind: &EventKind) -> usize {
    let of_lane = |lane: &LaneKey| lane.stream.len() + lane.shard.len();
    let of_result =
        |result: &ShardResult| of_lane(&result.lane) + result.error.as_ref().map_or(0, String::len);
    match kind {
        EventKind::Began | EventKind::Alive => 0,
        EventKind::Taken { lane, .. } | EventKind::Unblocked(lane) => of_lane(lane),
        EventKind::Blocked(lane, blockage) => of_lane(lane) + blockage.size(),
        EventKind::Ended(result) => of_result(result),
        EventKind::Over { reason, shards } => {
            reason.len() + size_of_val(&shards[..]) + shards.iter().map(of_result).sum::<usize>()
        }
        EventKind::Aborted { cause: text }
        | EventKind::Paused { stream: text }
        | EventKind::Lag { stream: text, .. } => text.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(at: i64, kind: EventKind, run: &str) -> Vec<LogEvent> {
        vec![LogEvent { at, kind, run: run.to_owned() }]
    }

    #[test]
    fn the_lines_of_a_handler_take_no_memory_of_their_own() {
        let mut store = EventStore::default();
        (0..120_000).rev().for_each(|at| store.add(event(at, EventKind::Alive, "run")));
        let mut times: Vec<_> = store.into_events().iter().map(|event| event.at).collect();
        times.sort_unstable();
        assert_eq!(times, [0, 59_999, 60_000, 119_999]);
    }

    #[test]
    fn too_many_events_are_refused() {
        let mut store = EventStore { bytes: MAX_MIB << 20, ..EventStore::default() };
        store.check_size().unwrap();
        store.add(event(0, EventKind::Began, "run"));
        assert!(store.check_size().unwrap_err().to_string().contains("more than 256 MiB"));
    }
}
