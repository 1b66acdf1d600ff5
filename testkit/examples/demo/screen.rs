//! The demo's display: progress bars on a terminal, and plain lines elsewhere.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{Write, stdout};
use std::time::{Duration, Instant};

use console::{Style, style};
use indicatif::{HumanCount, MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use leasehold::lease::LEASE_DURATION;
use leasehold_testkit::local::{SHARDS, ShardStatus};
use leasehold_testkit::tally::Tally;

use crate::Result;
use crate::runs::{Run, owner_of};

/// The runs' colours, in rotation. Red is reserved for killed runs.
const COLOURS: [&str; 5] = ["cyan", "yellow", "green", "magenta", "blue"];
/// Without a terminal, the time between two lines.
const LINE_EVERY: Duration = Duration::from_secs(2);
const HEADING: &str = "shard  owner       lease left                  lag  backlog  checkpoint";

pub struct Screen {
    bars: MultiProgress,
    totals: ProgressBar,
    shards: Vec<ProgressBar>,
    runs: BTreeMap<u64, ProgressBar>,
    began: Instant,
    last_line: Instant,
}

impl Screen {
    pub fn new(seconds: u64) -> Self {
        let bars = MultiProgress::with_draw_target(ProgressDrawTarget::stdout());
        let heading = style(HEADING).dim();
        let totals = bar_style(&format!(" \n{{pos:>3}} s of {{len}}   {{wide_msg}}\n \n{heading}"));
        let totals = bars.add(ProgressBar::new(seconds).with_style(totals));
        let lease = || bars.add(ProgressBar::new(LEASE_DURATION.as_millis() as u64));
        let (shards, now) = ((0..SHARDS).map(|_| lease()).collect(), Instant::now());
        Self { bars, totals, shards, runs: BTreeMap::new(), began: now, last_line: now }
    }

    /// Prints above the bars. Fails if the output is closed, as in `make demo | head`.
    pub fn say(&self, text: impl Display) -> Result {
        Ok(self.bars.suspend(|| writeln!(stdout(), "{text}"))?)
    }

    /// Prints an event of a run.
    pub fn event(&self, run: u64, what: impl Display) -> Result {
        let name = Style::from_dotted_str(colour(run)).apply_to(format!("run {run}"));
        self.say(format!("{:>3} s  {name} {what}", self.began.elapsed().as_secs()))
    }

    pub fn draw(
        &mut self,
        put: u64,
        tally: &Tally,
        runs: &[Run],
        shards: &[ShardStatus],
    ) -> Result {
        let [put, processed, repeated] = [put, tally.processed(), tally.repeated()].map(HumanCount);
        let totals = format!("put {put}   processed {processed}   repeated {repeated}");
        if self.bars.is_hidden() {
            return self.line(&totals, shards);
        }
        self.totals.set_position(self.began.elapsed().as_secs());
        self.totals.set_message(totals);
        for (index, (bar, shard)) in self.shards.iter().zip(shards).enumerate() {
            draw_shard(bar, index, shard, runs);
        }
        self.draw_runs(runs, shards);
        // The rate of redraws is limited: without this the lower bars would lag a frame behind.
        self.totals.force_draw();
        Ok(())
    }

    /// Removes the bars.
    pub fn close(&mut self) {
        let bars = self.shards.iter().chain(self.runs.values()).chain([&self.totals]);
        bars.for_each(ProgressBar::finish_and_clear);
    }

    fn line(&mut self, totals: &str, shards: &[ShardStatus]) -> Result {
        if self.last_line.elapsed() < LINE_EVERY {
            return Ok(());
        }
        self.last_line = Instant::now();
        let owner = |shard| owner_of(shard).map_or(" -".to_owned(), |run| format!(" {run}"));
        let owners: String = shards.iter().map(owner).collect();
        self.say(format!(
            "{:>3} s  {totals}   shard owners:{owners}",
            self.began.elapsed().as_secs()
        ))
    }

    fn draw_runs(&mut self, runs: &[Run], shards: &[ShardStatus]) {
        let is_over = |number: &u64, _: &mut _| runs.iter().all(|run| run.number != *number);
        self.runs.extract_if(.., is_over).for_each(|(_, bar)| self.bars.remove(&bar));
        for (index, run) in runs.iter().enumerate() {
            let new = || self.bars.add(ProgressBar::new(run.length.as_secs()));
            let bar = self.runs.entry(run.number).or_insert_with(new);
            let left = run.length.saturating_sub(run.began.elapsed()).as_secs();
            let heading = format!(" \n{}\n", style("       running     until its deadline").dim());
            let before = format!("{}{:7}", if index == 0 { &heading } else { "" }, "");
            bar.set_style(row(&before, &format!("run {}", run.number), colour(run.number)));
            bar.set_position(left);
            bar.set_message(match run.holds(shards) {
                0 => format!("{left:>5} s  holds no shard"),
                1 => format!("{left:>5} s  holds 1 shard"),
                held => format!("{left:>5} s  holds {held} shards"),
            });
        }
    }
}

fn draw_shard(bar: &ProgressBar, index: usize, shard: &ShardStatus, runs: &[Run]) {
    let (owner, colour) = match owner_of(shard) {
        Some(n) if runs.iter().any(|run| run.number == n) => (format!("run {n}"), colour(n)),
        Some(n) => (format!("run {n} dead"), "red"),
        None => ("nobody".to_owned(), "dim"),
    };
    let seconds = |ms: i64| format!("{:.1} s", ms as f64 / 1000.0);
    let left = shard.expires_in_ms.filter(|_| shard.owner.is_some());
    let lease = left.map_or("-".into(), |ms| if ms > 0 { seconds(ms) } else { "expired".into() });
    let lag = shard.behind_ms.map_or("-".into(), seconds);
    let backlog = HumanCount(shard.backlog as u64).to_string();
    let tail = |number: &String| Some(format!("…{}", number.get(number.len().checked_sub(14)?..)?));
    let checkpoint = shard.checkpoint.as_ref().and_then(tail).unwrap_or("-".into());
    bar.set_style(row(&format!("{index:>5}  "), &owner, colour));
    bar.set_position(left.unwrap_or(0).max(0).unsigned_abs());
    bar.set_message(format!("{lease:>7} {lag:>7} {backlog:>8}  {checkpoint}"));
}

fn colour(run: u64) -> &'static str {
    COLOURS[run as usize % COLOURS.len()]
}

/// A run's name and a bar, in one colour.
fn row(before: &str, name: &str, colour: &str) -> ProgressStyle {
    let name = Style::from_dotted_str(colour).apply_to(name);
    bar_style(&format!("{before}{name:<12}{{bar:15.{colour}/dim}} {{wide_msg}}"))
}

fn bar_style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is valid").progress_chars("━╸·")
}
