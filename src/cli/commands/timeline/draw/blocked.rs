//! Draws the times in which a shard was held but blocked.

use std::collections::BTreeMap;

use super::{Drawing, LEFT, LegendEntry, MARGIN};
use crate::cli::commands::timeline::labels::{self, duration, shortened};
use crate::cli::commands::timeline::model::Holding;
use crate::cli::commands::timeline::svg::Rect;
use crate::cli::output::text::short_shard;

/// How many blockages are described below the picture.
const MAX_LISTED: usize = 8;

/// The characters that fit on a line of that list.
const LINE: usize = 125;

/// The class of a blocked bar. Records that fail look different from a target or destination that accepts none.
pub(super) fn class(is_records: bool) -> &'static str {
    if is_records { "blocked" } else { "blocked-outside" }
}

impl Drawing<'_> {
    /// Covers the blocked parts of a lane, leaving a strip in the colour of the run.
    pub(super) fn blocked(
        &mut self,
        shard: &str,
        lane: &[Holding],
        height: f64,
        is_detailed: bool,
    ) {
        let strip = (height / 6.0).floor();
        for (period, blockage) in lane.iter().flat_map(Holding::blocked_periods) {
            let Some(bar) = self.bar(period, self.y + strip, height - strip) else { continue };
            let is_records = blockage.is_records();
            self.legend.insert(LegendEntry::Blocked { is_records });
            if !is_detailed {
                self.canvas.fill(class(is_records), bar);
                continue;
            }
            let tooltip = format!(
                "{shard}, {}: {}",
                labels::period(period),
                labels::blockage(blockage).join("; ")
            );
            self.canvas.rect(class(is_records), bar, &tooltip);
            let name = labels::blocked_name(blockage);
            self.canvas.label(
                "on-blocked",
                bar,
                &[format!("{name} {}", duration(period.millis())), name],
            );
        }
    }

    /// The part of a holding's bar that is left for the run's name.
    pub(super) fn unblocked_part(&self, held: &Holding, bar: Rect) -> Rect {
        let mut widest = Rect { width: 0.0, ..bar };
        let mut x = bar.x;
        let blocked =
            held.blocked_periods().map(|(period, _)| (self.x(period.from), self.x(period.to)));
        for (from, to) in blocked.chain([(bar.x + bar.width, 0.0)]) {
            if from - x > widest.width {
                widest = Rect { x, width: from - x, ..bar };
            }
            x = to;
        }
        widest
    }

    /// Describes the latest blockages in text, as not every viewer shows tooltips.
    pub(super) fn blocked_list(&mut self) {
        let mut distinct = BTreeMap::new();
        for (key, lane) in &self.timeline.lanes {
            for (period, blockage) in lane.iter().flat_map(Holding::blocked_periods) {
                if period.meets(self.timeline.period) {
                    distinct.insert((blockage.since, key, &blockage.cause), blockage);
                }
            }
        }
        if distinct.is_empty() {
            return;
        }
        self.canvas.text("heading", MARGIN, self.y + 8.0, "Blocked");
        let earlier = distinct.len().saturating_sub(MAX_LISTED);
        if earlier > 0 {
            let note = format!(
                "The latest {MAX_LISTED} of {}. Narrow the picture to see the others.",
                distinct.len()
            );
            self.canvas.text("note", LEFT, self.y + 8.0, &note);
        }
        self.y += 28.0;
        for ((_, key, _), blockage) in distinct.into_iter().skip(earlier) {
            let name = format!("shard {}", shortened(&short_shard(&key.shard), 6));
            self.canvas.text("right", LEFT - 8.0, self.y, &name);
            for (index, line) in labels::blockage(blockage).iter().enumerate() {
                let class = if index == 0 { "" } else { "note" };
                self.canvas.text(class, LEFT, self.y, &shortened(line, LINE));
                self.y += 16.0;
            }
            self.y += 6.0;
        }
    }
}
