//! Draws a seed's plan.

use fastrand::Rng;

use super::situations::SITUATIONS;
use super::{
    Aggregates, FUNCTION_TIMEOUT_MS, Fault, Flaw, Form, Keys, Mode, NetworkFaults, OnFailure,
    Operations, Oversize, Plan, Settings, Sharing, Spread, Storm, Trouble, Workload,
};
use crate::bounds;

/// One seed in so many starts from a named situation.
const SITUATION_SHARE: u64 = 8;

struct Dice(Rng);

impl Dice {
    fn one_in(&mut self, count: u32) -> bool {
        self.0.u32(..count) == 0
    }

    /// Repeating a value makes it likelier.
    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.0.usize(..values.len())]
    }

    /// One of the `values` once in `count` times.
    fn rarely<T: Copy>(&mut self, count: u32, values: &[T]) -> Option<T> {
        self.one_in(count).then(|| self.pick(values))
    }

    /// Zero half of the time.
    fn percent_up_to(&mut self, most: u32) -> u32 {
        if self.0.bool() { self.0.u32(..=most) } else { 0 }
    }

    fn settings(&mut self) -> Settings {
        use Mode::{Balanced, ExitsWhenIdle, Relay, StopsWhenCaughtUp};
        let on_failure = self.pick(&[
            OnFailure::None,
            OnFailure::None,
            OnFailure::Queue,
            OnFailure::Queue,
            OnFailure::Queue,
            OnFailure::Discard,
        ]);
        // At most one of these three can be on.
        let extra = self.0.u32(..4);
        Settings {
            mode: self.rarely(3, &[Balanced, StopsWhenCaughtUp, ExitsWhenIdle]).unwrap_or(Relay),
            run_ms: self.rarely(2, &[130, 900]).unwrap_or(self.0.u64(130..=400)) * 1_000,
            margin_ms: self.rarely(6, &[2_000, 15_000]).unwrap_or(5_000),
            tick_delay_ms: self.pick(&[0, 5_000, 59_000]),
            has_recovery_runs: !self.one_in(6),
            has_standby: self.one_in(8),
            max_shards: self.rarely(8, &[2, 3]),
            has_namespace: self.one_in(6),
            starts_at_latest: self.one_in(3),
            fails_on_gap: self.one_in(6),
            poll_ms: self.pick(&[1_000, 1_000, 2_000, 5_000]),
            read_share: self.rarely(8, &[0.5]).unwrap_or(1.0),
            lanes: if extra == 0 { self.pick(&[2, 3, 10, 10]) } else { 1 },
            batch_size: self.pick(&[1, 10, 10, 100, 100, 100, 1_000]),
            batching_window_ms: self.rarely(2, &[1, 5, 20, 60, 300]).unwrap_or(0) * 1_000,
            tumbling_window_ms: if extra == 1 { self.pick(&[10, 60, 60, 300, 900]) } else { 0 }
                * 1_000,
            has_transactions: extra == 2,
            filtered_percent: self.rarely(3, &[50, 95]).unwrap_or(0),
            aggregates: self
                .rarely(3, &[Aggregates::Unpacked, Aggregates::Unpacked, Aggregates::Whole])
                .unwrap_or(Aggregates::None),
            on_failure,
            retries: (!self.one_in(3)).then(|| self.pick(&[0, 1, 2, 3, 10])),
            bisects: self.0.bool(),
            parks: self.one_in(4),
            max_age_ms: self.rarely(4, &[60_000, 300_000, 900_000]),
            redacts_errors: self.one_in(6),
            timeout_ms: self.rarely(2, &[5_000, 30_000, 60_000]),
            form: self.pick(&[Form::Batch, Form::Steps, Form::Each, Form::Function]),
            reports_failures: self.one_in(3),
        }
    }

    fn workload(&mut self) -> Workload {
        Workload {
            is_table: self.one_in(4),
            shards: self.pick(&[1, 2, 2, 2, 3, 4]),
            has_second_stream: self.one_in(6),
            has_quiet_shard: self.one_in(2),
            keys: self.pick(&[Keys::Even, Keys::Few, Keys::Hot, Keys::Bursts]),
            interval_ms: self.pick(&[200, 500, 1_000, 2_000, 5_000]),
            backlog: self.rarely(3, &[300, 2_000]).unwrap_or(0),
            call_ms: self.pick(&[20, 100, 100, 500, 500, 2_000, 10_000, 20_000]),
            has_uneven_calls: self.one_in(4),
            has_large_state: self.one_in(3),
            early_end_records: None,
            sharing: self.pick(&[Sharing::None, Sharing::Sum, Sharing::Versioned]),
        }
    }

    fn trouble(&mut self, settings: &Settings) -> Trouble {
        if settings.tumbling_window_ms > 0 && self.one_in(4) {
            return Trouble::FinalCall(self.pick(&[Flaw::Fails, Flaw::Hangs, Flaw::Kills]));
        }
        match self.0.u32(..15) {
            0..2 => Trouble::None,
            2 => Trouble::Record(Flaw::FailsOnce),
            3..5 => Trouble::Record(Flaw::Fails),
            5 => Trouble::Record(Flaw::Hangs),
            6..8 => Trouble::Record(Flaw::Kills),
            8 => Trouble::Invalid(Spread::Scattered(self.pick(&[13, 100]))),
            9 => Trouble::Invalid(self.pick(&[Spread::OneKey, Spread::OneKeyAndScattered])),
            10 => Trouble::Invalid(Spread::Burst(self.pick(&[5, 30]))),
            11 => Trouble::Outage { is_throttled: self.one_in(3) },
            12 => Trouble::RandomKills,
            _ => {
                let mut faults = Fault::ALL.to_vec();
                self.0.shuffle(&mut faults);
                faults.truncate(self.0.usize(1..=3));
                // Log-uniform between a second and 50 minutes.
                let lasting = |fault| (fault, (1_000.0 * 3_000_f64.powf(self.0.f64())) as u64);
                Trouble::Faults(faults.into_iter().map(lasting).collect())
            }
        }
    }

    fn storm(&mut self, settings: &Settings) -> Storm {
        let network = NetworkFaults {
            lost: self.percent_up_to(15),
            refused: self.percent_up_to(25),
            slow: self.percent_up_to(12),
            terse: self.one_in(4),
        };
        let oversize = self.rarely(2, &[Oversize::TooManyActions, Oversize::Invalid]);
        Storm {
            network,
            corrupted_percent: self.percent_up_to(40),
            omits_children: self.one_in(4),
            is_imported: settings.starts_at_latest && self.one_in(4),
            forces_releases: self.one_in(3),
            edits: self.one_in(3),
            outages: self.one_in(3),
            invalid: self.rarely(4, &[Spread::Scattered(13), Spread::Stretches]),
            oversize: oversize.filter(|_| settings.has_transactions),
            too_large: None,
            has_other_writers: false,
            throttles: false,
            releases_keys: false,
        }
    }
}

impl Plan {
    /// A history of a deployed stack, with one trouble.
    pub fn of_deployment(seed: u64) -> Self {
        let mut dice = Dice(Rng::with_seed(seed ^ 0xde91_07ed));
        let settings = dice.settings();
        let workload = dice.workload();
        let operations = Operations {
            reshards: dice.one_in(3),
            pauses: dice.one_in(4),
            deployments: dice.one_in(4),
            signals: dice.one_in(6),
        };
        let trouble = dice.trouble(&settings);
        let trouble_at = if dice.one_in(4) {
            dice.0.i64(-60_000..0)
        } else {
            dice.0.i64(30_000..settings.run_ms as i64 + 60_000)
        };
        let mut plan =
            Self { seed, settings, workload, operations, trouble, trouble_at, control: None };

        if seed.is_multiple_of(SITUATION_SHARE) {
            SITUATIONS[(seed / SITUATION_SHARE) as usize % SITUATIONS.len()](&mut plan);
        }
        plan.drop_refused_settings();
        plan.follow_the_manual();
        plan
    }

    /// A [storm](crate::storm). It is short, so its batches, windows and limits are small.
    pub fn of_storm(seed: u64) -> Self {
        let mut dice = Dice(Rng::with_seed(seed ^ 0x5eed));
        let drawn = dice.settings();
        let mut settings = Settings {
            mode: dice.pick(&[Mode::Balanced, Mode::Balanced, Mode::Relay]),
            margin_ms: 5_000,
            max_shards: None,
            poll_ms: 300,
            batching_window_ms: drawn.batching_window_ms.min(2_000),
            tumbling_window_ms: drawn.tumbling_window_ms.min(10_000),
            filtered_percent: drawn.filtered_percent.min(50),
            retries: dice.rarely(2, &[1]),
            max_age_ms: None,
            // Some slow calls exceed it too.
            timeout_ms: dice.rarely(4, &[5_000]),
            ..drawn
        };
        let mut storm = dice.storm(&settings);
        let mut workload = Workload { has_second_stream: false, backlog: 0, ..dice.workload() };
        if storm.is_imported {
            workload.shards = 1;
        }
        storm.has_other_writers = settings.lanes > 1 && dice.0.bool();
        // With a size of 1 every record ends a batch, and in recovery often a page too.
        settings.batch_size = dice.pick(&[1, 2, 7, 7, 7, 20]);
        if settings.on_failure == OnFailure::Queue {
            storm.too_large = dice.rarely(2, &[3, 10, 50]);
        }
        if settings.form == Form::Function {
            // One timeout is shorter than a lease, and the other longer.
            settings.timeout_ms = Some(dice.pick(&[5_000, 5_000, 12_000]));
        }
        if settings.tumbling_window_ms > 0 {
            workload.early_end_records = dice.rarely(4, &[10]);
        }
        if workload.early_end_records.is_some() {
            // Only a replay in other batches ends a window at another record, and full batches are always the same.
            settings.batch_size = 100;
        }
        // These depend on what a lost lease has stored.
        storm.throttles = settings.form == Form::Function
            || settings.parks
            || workload.early_end_records.is_some();
        storm.releases_keys = dice.0.bool();
        let mut plan = Self { seed, settings, workload, ..Self::default_stack() };
        plan.trouble = Trouble::Storm(storm);
        plan.drop_refused_settings();
        plan
    }

    /// Turns off the settings that the reader refuses in this combination, and whatever would have no effect.
    fn drop_refused_settings(&mut self) {
        let Self { settings, workload, .. } = self;
        if settings.on_failure == OnFailure::None {
            settings.retries = None;
            settings.max_age_ms = None;
        }
        settings.parks &= settings.on_failure == OnFailure::Queue;
        if settings.parks {
            settings.max_age_ms = None;
        }
        let has_windows = settings.tumbling_window_ms > 0;
        match settings.form {
            Form::Each | Form::Steps if has_windows => settings.form = Form::Batch,
            Form::Steps if settings.has_transactions => settings.form = Form::Batch,
            _ => {}
        }
        if settings.form == Form::Function {
            settings.timeout_ms.get_or_insert(FUNCTION_TIMEOUT_MS);
        }
        settings.reports_failures &= !settings.has_transactions;
        if !settings.has_transactions {
            workload.sharing = Sharing::None;
        }
        if workload.is_table {
            settings.aggregates = Aggregates::None;
        }
        if settings.starts_at_latest {
            workload.backlog = 0;
        }
        workload.has_large_state &= has_windows;
        workload.has_second_stream &= workload.shards > 1;
        workload.has_quiet_shard &= workload.shards > 1;
    }

    /// Sizes the stack as the manual advises, so that it can keep up.
    fn follow_the_manual(&mut self) {
        let Self { settings, workload, .. } = self;
        if settings.tumbling_window_ms > 0 {
            // Each window takes two calls or more, one after the other.
            workload.call_ms = workload.call_ms.min(settings.tumbling_window_ms / 6);
        }
        if settings.step_records() < 10 {
            workload.call_ms = workload.call_ms.min(500);
        } else if workload.call_ms > 2_000 {
            // As `transaction_split` advises, because each lease would repeat a long call to learn the limit.
            settings.batch_size =
                if settings.has_transactions { 90 } else { settings.batch_size.max(100) };
        }
        if let Some(timeout) = &mut settings.timeout_ms {
            *timeout = (*timeout).max(2 * workload.call_ms);
        }
        if settings.mode == Mode::Balanced {
            let timeout = settings.call_limit_ms().unwrap_or(0);
            // With `MaxShards`, up to three runs must be alive at any time.
            let ticks = if settings.max_shards.is_some() { 2 * bounds::TICK } else { 0 };
            settings.run_ms = settings.run_ms.min(300_000).max(130_000 + timeout + ticks);
        }
        if settings.max_shards.is_some() && settings.mode != Mode::Balanced {
            // Up to four runs work at once, and only one starts each minute.
            settings.run_ms = settings.run_ms.max(400_000);
        }
        // An item on a version limits the whole stream, whatever its number of shards.
        if workload.sharing == Sharing::Versioned {
            workload.sharing = Sharing::Sum;
        }

        let record_ms = bounds::record_ms(settings, workload);
        workload.interval_ms = workload.interval_ms.max(2 * record_ms);
        // A backlog takes at most twenty minutes.
        workload.backlog = workload.backlog.min((1_200_000 / record_ms) as usize);
        let is_in_records = matches!(self.trouble, Trouble::Record(_) | Trouble::Invalid(_));
        if self.trouble_at < 0 && !(is_in_records && workload.backlog > 0) {
            self.trouble_at = 90_000;
        }
    }
}
