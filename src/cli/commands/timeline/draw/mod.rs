//! Lays a [`Timeline`] out: the runs, a lane for each shard, and the lag, over one axis of time.

mod blocked;

use std::collections::{BTreeMap, BTreeSet};

use super::event::{HoldingEnd, LaneKey};
use super::labels::{self, duration, names, shortened};
use super::model::{Holding, Lag, Period, RunEnd, Timeline, hand_overs, unread};
use super::svg::{COLOURS, Canvas, Marker, Rect, WIDTH, text_width};

const MARGIN: f64 = 20.0;
/// Where the axis of time begins and ends.
const LEFT: f64 = 92.0;
const RIGHT: f64 = WIDTH - 36.0;
/// The least height of a row that has room for text.
const TEXT_ROW: f64 = 16.0;
/// Below this height a bar has no room for an outline or a marker.
const THIN: f64 = 12.0;
/// With more holdings they are rounded to pixels and have no tooltips, which bounds the size of a lane.
const MAX_DETAILED: usize = 5000;

/// What the legend explains, if it occurs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LegendEntry {
    Reading,
    Approximate,
    Idle,
    NoShard,
    Paused,
    Unread { is_thin: bool },
    Blocked { is_records: bool },
    Marker(Marker),
}

struct Drawing<'a> {
    timeline: &'a Timeline,
    canvas: Canvas,
    /// Where the next row begins.
    y: f64,
    /// For each run that is drawn: its row among the runs, and its colour.
    places: BTreeMap<usize, Place>,
    rows: usize,
    legend: BTreeSet<LegendEntry>,
}

/// The SVG document.
pub(super) fn draw(timeline: &Timeline) -> String {
    let places = places(timeline);
    let rows = places.values().map(|place| place.row + 1).max().unwrap_or(1);
    let mut canvas = Canvas::default();
    let headline = labels::headline(timeline);
    canvas.text("title", MARGIN, 28.0, "Which run read which shard");
    canvas.text("note right", RIGHT, 28.0, &labels::period(timeline.period));
    canvas.text("", MARGIN, 50.0, &headline);
    let mut drawing = Drawing { timeline, canvas, y: 58.0, places, rows, legend: BTreeSet::new() };
    drawing.runs();
    drawing.shards();
    drawing.lag();
    drawing.axis();
    drawing.legend();
    drawing.blocked_list();
    drawing.canvas.finish(drawing.y.ceil(), &headline)
}

/// Where a run is drawn, and in which colour.
#[derive(Clone, Copy)]
struct Place {
    row: usize,
    colour: usize,
}

/// Puts each run into the first row that is free, and gives it the colour that has been unused for longest.
fn places(timeline: &Timeline) -> BTreeMap<usize, Place> {
    let mut rows = Vec::new();
    let mut colours = [i64::MIN; COLOURS];
    let shown =
        timeline.runs.iter().enumerate().filter(|(_, run)| run.period.meets(timeline.period));
    let mut places = BTreeMap::new();
    for (index, run) in shown {
        let row = rows.iter().position(|until| *until < run.period.from).unwrap_or(rows.len());
        rows.resize(rows.len().max(row + 1), 0);
        rows[row] = run.period.to;
        let colour = (0..COLOURS).min_by_key(|colour| colours[*colour]).unwrap_or(0);
        if !run.busy.is_empty() {
            colours[colour] = run.period.to;
        }
        places.insert(index, Place { row, colour });
    }
    places
}

/// The size of a row in whole pixels.
struct RowSize {
    /// The distance to the next row.
    pitch: f64,
    /// The height of a bar in the row.
    height: f64,
}

fn row_size(rows: usize, room: f64, max_pitch: f64) -> RowSize {
    let pitch = (room / rows as f64).floor().clamp(1.0, max_pitch);
    RowSize { pitch, height: pitch - (pitch / 6.0).floor() }
}

impl Drawing<'_> {
    fn x(&self, at: i64) -> f64 {
        let all = self.timeline.period;
        let part = (at - all.from) as f64 / all.millis().max(1) as f64;
        LEFT + (RIGHT - LEFT) * part.clamp(0.0, 1.0)
    }

    /// `None` if it lies outside of the picture.
    fn bar(&self, period: Period, y: f64, height: f64) -> Option<Rect> {
        let x = self.x(period.from);
        let width = (self.x(period.to) - x).max(1.0);
        period.meets(self.timeline.period).then_some(Rect { x, y, width, height })
    }

    /// The class of a run's bars.
    fn colour(&mut self, run: usize, is_idle: bool) -> String {
        let colour = self.places.get(&run).map_or(0, |place| place.colour);
        let (entry, class) = match is_idle {
            _ if self.timeline.runs[run].busy.is_empty() => {
                (LegendEntry::NoShard, "grey pale".to_owned())
            }
            true => (LegendEntry::Idle, format!("c{colour} pale")),
            false => (LegendEntry::Reading, format!("c{colour}")),
        };
        self.legend.insert(entry);
        class
    }

    fn mark(&mut self, marker: Marker, at: i64, y: f64, tooltip: &str) {
        if self.timeline.period.contains(at) {
            self.legend.insert(LegendEntry::Marker(marker));
            self.canvas.marker(marker, self.x(at), y, tooltip);
        }
    }

    /// Begins a part of the picture with its heading and its grid.
    fn panel(&mut self, heading: &str, note: &str, height: f64) {
        self.canvas.text("heading", MARGIN, self.y + 22.0, heading);
        self.canvas.text("note", LEFT, self.y + 22.0, note);
        self.y += 36.0;
        for (at, _) in labels::ticks(self.timeline.period) {
            self.canvas.grid(Rect {
                x: self.x(at),
                y: self.y - 3.0,
                width: 1.0,
                height: height + 3.0,
            });
        }
    }

    fn runs(&mut self) {
        let RowSize { pitch, height } = row_size(self.rows, 240.0, 20.0);
        self.panel("Runs", "Each bar is one invocation of the function.", pitch * self.rows as f64);
        for (index, Place { row, .. }) in self.places.clone() {
            let run = &self.timeline.runs[index];
            let y = self.y + pitch * row as f64;
            let Some(whole) = self.bar(run.period, y, height) else { continue };
            let class = self.colour(index, true);
            let tooltip = labels::run(index, run);
            self.canvas.rect(&class, whole, &tooltip);
            let busy: Vec<_> =
                run.busy.iter().filter_map(|busy| self.bar(*busy, y, height)).collect();
            for bar in &busy {
                let class = self.colour(index, false);
                self.canvas.rect(&class, *bar, &tooltip);
            }
            match busy.into_iter().max_by(|one, other| one.width.total_cmp(&other.width)) {
                Some(widest) => self.canvas.label("on-bar", widest, &names(index)),
                None => self.canvas.label("", whole, &names(index)),
            }
            if matches!(run.end, RunEnd::Died(_)) {
                self.mark(Marker::Died, run.period.to, y + height / 2.0, &tooltip);
            }
        }
        self.y += pitch * self.rows as f64;
    }

    fn shards(&mut self) {
        let Timeline { lanes, period, .. } = self.timeline;
        let RowSize { pitch, height } = row_size(lanes.len(), 640.0, 30.0);
        let holdings = lanes.values().flatten().filter(|held| held.period.meets(*period)).count();
        let lanes: Vec<(&LaneKey, _)> = lanes.iter().collect();
        for stream in lanes.chunk_by(|one, next| one.0.stream == next.0.stream) {
            let name = shortened(&stream[0].0.stream, 50);
            let note =
                format!("Stream “{name}”. A shard has the colour of the run that holds its lease.");
            self.panel("Shards", &note, pitch * stream.len() as f64);
            for (index, (key, lane)) in stream.iter().enumerate() {
                if index % (TEXT_ROW / pitch).ceil() as usize == 0 {
                    let name = format!("shard {}", labels::shard(&key.shard));
                    self.canvas.text("right", LEFT - 8.0, self.y + height / 2.0, &name);
                }
                match holdings <= MAX_DETAILED {
                    true => self.detailed_lane(&key.shard, lane, height),
                    false => self.dense_lane(lane, height),
                }
                self.blocked(&key.shard, lane, height, holdings <= MAX_DETAILED);
                self.gaps(lane, height);
                self.pauses(lane, height);
                self.markers(&key.shard, lane, height);
                self.y += pitch;
            }
        }
    }

    fn detailed_lane(&mut self, shard: &str, lane: &[Holding], height: f64) {
        for held in lane {
            let Some(mut bar) = self.bar(held.period, self.y, height) else { continue };
            if held.is_approximate {
                // Approximate holdings may overlap, so each is drawn in the strip that matches its run's row.
                bar.height /= self.rows as f64;
                bar.y +=
                    bar.height * self.places.get(&held.run).map_or(0, |place| place.row) as f64;
                self.legend.insert(LegendEntry::Approximate);
            }
            let is_idle = held.records == Some(0) && held.blocked.is_empty();
            let class = self.colour(held.run, is_idle);
            self.canvas.rect(&class, bar, &labels::holding(shard, held));
            let free = self.unblocked_part(held, bar);
            self.canvas.label(if is_idle { "" } else { "on-bar" }, free, &names(held.run));
        }
    }

    /// Each pixel goes to the first holding that reaches it.
    fn dense_lane(&mut self, lane: &[Holding], height: f64) {
        let mut drawn_to = LEFT;
        for held in lane {
            let Some(bar) = self.bar(held.period, self.y, height) else { continue };
            let x = bar.x.floor().max(drawn_to);
            let right = (bar.x + bar.width).round();
            if x < right {
                let class = self.colour(held.run, held.records == Some(0));
                self.canvas.fill(&class, Rect { x, width: right - x, ..bar });
                self.legend.extend(held.is_approximate.then_some(LegendEntry::Approximate));
                drawn_to = right;
            }
        }
    }

    fn gaps(&mut self, lane: &[Holding], height: f64) {
        for gap in unread(lane, self.timeline.period.to) {
            let Some(bar) = self.bar(gap, self.y, height).filter(|bar| bar.width >= 4.0) else {
                continue;
            };
            self.legend.insert(LegendEntry::Unread { is_thin: height < THIN });
            if height < THIN {
                self.canvas.fill("alert", bar);
                continue;
            }
            let time = duration(gap.millis());
            let inner = Rect {
                x: bar.x + 0.5,
                y: bar.y + 0.5,
                width: bar.width - 1.0,
                height: height - 1.0,
            };
            self.canvas.rect("unread", inner, &format!("unread {}", labels::period(gap)));
            self.canvas.label("alert", bar, &[format!("unread {time}"), time]);
        }
    }

    fn pauses(&mut self, lane: &[Holding], height: f64) {
        for &pause in lane.iter().flat_map(|held| &held.pauses_after) {
            let Some(bar) = self.bar(pause, self.y, height).filter(|bar| bar.width >= 4.0) else {
                continue;
            };
            self.legend.insert(LegendEntry::Paused);
            self.canvas.rect("paused", bar, &format!("paused {}", labels::period(pause)));
            let label = format!("paused {}", duration(pause.millis()));
            self.canvas.label("", bar, &[label, "paused".to_owned()]);
        }
    }

    fn markers(&mut self, shard: &str, lane: &[Holding], height: f64) {
        let y = self.y + height / 2.0;
        let passed: Vec<_> =
            hand_overs(lane).filter(|gap| self.timeline.period.contains(gap.to)).collect();
        // Dense markers would hide the colour changes, which already show the handovers.
        if height >= THIN && passed.len() <= 30 {
            for gap in passed {
                self.mark(
                    Marker::HandOver,
                    gap.to,
                    y,
                    &format!("handed over in {}", duration(gap.millis())),
                );
            }
        }
        for held in lane {
            let marker = match held.end {
                // The run's own bar already has a cross. Another in each thin lane would hide the gap.
                HoldingEnd::Died if height < THIN => continue,
                HoldingEnd::Died => Marker::Died,
                HoldingEnd::Failed | HoldingEnd::Lost => Marker::Failed,
                HoldingEnd::Finished => Marker::Finished,
                HoldingEnd::Released | HoldingEnd::Open => continue,
            };
            self.mark(marker, held.period.to, y, &labels::holding(shard, held));
        }
    }

    /// Draws columns instead of a line, because the lag between samples is unknown.
    fn lag(&mut self) {
        const HEIGHT: f64 = 56.0;
        const COLUMN: f64 = 4.0;
        let mut columns = BTreeMap::new();
        for Lag { at, millis } in self.timeline.shown_lags() {
            let worst = columns.entry((self.x(at) / COLUMN).round() as i64).or_insert(0);
            *worst = millis.max(*worst);
        }
        let Some(top) = columns.values().max().map(|worst| 1000.max(*worst)) else { return };
        self.panel(
            "Lag",
            "How far reading was behind the stream, at the moments when a run logged it.",
            HEIGHT,
        );
        for (y, label) in [(self.y, duration(top)), (self.y + HEIGHT, "0".to_owned())] {
            self.canvas.grid(Rect { x: LEFT, y, width: RIGHT - LEFT, height: 1.0 });
            self.canvas.text("note right", LEFT - 8.0, y, &label);
        }
        self.y += HEIGHT;
        for (column, lag) in columns {
            let height = (HEIGHT * lag as f64 / top as f64).max(2.0);
            let bar = Rect {
                x: (column as f64 - 0.5) * COLUMN,
                y: self.y - height,
                width: COLUMN,
                height,
            };
            self.canvas.rect("note", bar, &format!("lag {}", duration(lag)));
        }
    }

    fn axis(&mut self) {
        self.y += 16.0;
        self.canvas.text("note", MARGIN, self.y, "UTC");
        for (at, label) in labels::ticks(self.timeline.period) {
            self.canvas.text("note middle", self.x(at), self.y, &label);
        }
    }

    fn legend(&mut self) {
        let mut x = LEFT;
        let mut y = self.y + 32.0;
        for entry in &self.legend {
            let text = match entry {
                LegendEntry::Reading => "reading",
                LegendEntry::Approximate => "from summaries: held at some time during the run",
                LegendEntry::Idle => "idle (no shard or no records)",
                LegendEntry::NoShard => "run that took no shard",
                LegendEntry::Paused => "paused by an operator",
                LegendEntry::Unread { .. } => "unread (records wait in the stream)",
                LegendEntry::Blocked { is_records: true } => "blocked by failing records",
                LegendEntry::Blocked { .. } => "blocked by the handler or destination",
                LegendEntry::Marker(Marker::HandOver) => "handed over",
                LegendEntry::Marker(Marker::Finished) => "read to its end",
                LegendEntry::Marker(Marker::Failed) => "failed, or lease lost",
                LegendEntry::Marker(Marker::Died) => {
                    "run died (killed, crashed or timed out): others take over once its leases expire"
                }
            };
            let width = 26.0 + text_width(text);
            if x + width > WIDTH {
                x = LEFT;
                y += 22.0;
            }
            let swatch = Rect { x, y: y - 6.0, width: 20.0, height: 12.0 };
            match entry {
                LegendEntry::Reading => self.canvas.rect("c0", swatch, text),
                LegendEntry::Approximate => {
                    self.canvas.rect("c0", Rect { y: y - 2.0, height: 4.0, ..swatch }, text)
                }
                LegendEntry::Idle => self.canvas.rect("c0 pale", swatch, text),
                LegendEntry::NoShard => self.canvas.rect("grey pale", swatch, text),
                LegendEntry::Paused => self.canvas.rect("paused", swatch, text),
                LegendEntry::Unread { is_thin: true } => self.canvas.rect("alert", swatch, text),
                LegendEntry::Unread { .. } => self.canvas.rect("unread", swatch, text),
                LegendEntry::Blocked { is_records } => {
                    self.canvas.rect(blocked::class(*is_records), swatch, text)
                }
                LegendEntry::Marker(marker) => self.canvas.marker(*marker, x + 13.0, y, text),
            }
            self.canvas.text("", x + 26.0, y, text);
            x += width + 16.0;
        }
        self.y += 22.0;
    }
}
