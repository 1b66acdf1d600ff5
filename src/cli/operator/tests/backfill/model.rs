//! Random histories of a changing table, whose backfills are killed, repeated, restarted and abandoned, and whose view is
//! emptied. Each ends with an exact view, a refusal or a lasting warning (§backfill-is-exact, §backfill-continues,
//! §incomplete-is-shown).

use fastrand::Rng;

use super::super::bank::Fault;
use super::*;
use crate::cli::operator::backfill::HEARTBEAT_TIMEOUT;

const ITEMS: u32 = 30;

/// How many commands of a history may be killed or disturbed.
const TROUBLED_COMMANDS: u32 = 4;

const SIGHTS: [&str; 13] = [
    "killed while preparing",
    "killed while delivering",
    "two at once",
    "read before",
    "scan continued",
    "on another machine",
    "restarted",
    "emptied",
    "abandoned",
    "rebuilt",
    "ends exact",
    "ends refused",
    "ends with a warning",
];

struct Operator<'a> {
    orders: &'a Orders,
    rng: Rng,
    sights: BTreeSet<&'static str>,
    /// The spools of another machine.
    elsewhere: TempDir,
    /// Whether the view has had no backfill since it was new or emptied. The operator knows that without a warning.
    needs_backfill: bool,
    /// Whether anything has happened that justifies a refusal.
    is_disturbed: bool,
}

impl Operator<'_> {
    async fn play(&mut self) {
        sleep(secs(self.rng.u64(..20))).await;
        for command in 0..TROUBLED_COMMANDS {
            // Otherwise most commands would be killed while they watch the last one's heartbeat.
            if command % 3 > 0 {
                sleep(HEARTBEAT_TIMEOUT).await;
            }
            self.troubled_command().await;
            if self.is_done().await {
                self.needs_backfill = false;
                if self.rng.u8(..3) > 0 {
                    return;
                }
                self.sights.insert("rebuilt");
                self.is_disturbed = true;
                self.run().await;
                if self.rng.u8(..3) > 0 {
                    self.empty_view().await;
                }
                continue;
            }
            match self.rng.u8(..8) {
                0 | 1 => self.empty_view().await,
                2 if self.abandon().await => return,
                _ => {}
            }
        }
        self.repeat_to_the_end().await;
    }

    async fn is_done(&self) -> bool {
        self.orders.phase().await == Some(Phase::Finished)
            && !self.orders.site.survey().await.pause.is_editing()
    }

    async fn troubled_command(&mut self) {
        let orders = self.orders;
        let before = orders.row().await;
        let pages = orders.scans.lock().unwrap().len();
        let restarts = before.is_unfinished() && self.rng.u8(..5) == 0;
        let has_rival = self.rng.u8(..4) == 0;
        let is_elsewhere = has_rival && self.rng.bool();
        let delay = Duration::from_millis(self.rng.u64(..40_000));
        let rival = async {
            sleep(delay).await;
            // The command asks before it repeats a finished backfill.
            if has_rival && orders.phase().await != Some(Phase::Finished) {
                self.sights.insert(if is_elsewhere { "on another machine" } else { "two at once" });
                let spools = if is_elsewhere { &self.elsewhere } else { &orders.spools };
                let directory = spools.path().to_owned();
                drop(orders.backfill_with(|settings| settings.spool_directory = directory).await);
            }
        };
        let step = self.rng.u8(..3);
        let lifetime = Duration::from_millis(self.rng.u64(..[2_000, 3_000, 50_000][step as usize]));
        let kill = async {
            until(async || match step {
                0 => orders.scans.lock().unwrap().len() > pages,
                1 => orders.phase().await == Some(Phase::Delivering),
                _ => true,
            })
            .await;
            sleep(lifetime).await;
        };
        let command = orders.backfill_with(|settings| settings.restarts = restarts);
        tokio::select! {
            biased;
            _ = async { tokio::join!(biased; command, rival) } => {}
            () = kill => {}
        }
        let after = orders.row().await;
        let has_scanned = orders.scans.lock().unwrap().len() > pages;
        let sights = [
            ("killed while preparing", after.phase == Some(Phase::Preparing)),
            ("killed while delivering", after.phase == Some(Phase::Delivering)),
            ("scan continued", pages > 0 && has_scanned && after.id == before.id),
            ("restarted", restarts && after.id != before.id),
        ];
        self.sights.extend(sights.into_iter().filter(|(_, is)| *is).map(|(sight, _)| sight));
        self.is_disturbed |= restarts || is_elsewhere;
    }

    async fn run(&self) {
        match self.orders.gaps_of_run(secs(20), Subscription::new(STREAM)).await {
            Ok(gaps) => assert_eq!(gaps, 0),
            // The injected faults can last to the end of so short a run.
            Err(error) => assert!(error.contains("nothing is committed"), "{error}"),
        }
    }

    async fn empty_view(&mut self) {
        // Emptying a table takes longer than a lost request can be under way.
        sleep(secs(10)).await;
        self.orders.empty_view();
        self.sights.insert("emptied");
        self.needs_backfill = true;
        self.is_disturbed = true;
    }

    /// Returns whether the operator leaves it at that.
    async fn abandon(&mut self) -> bool {
        let orders = self.orders;
        let is_finished = orders.phase().await == Some(Phase::Finished);
        orders.resume_by_force().await;
        self.sights.insert("abandoned");
        self.is_disturbed = true;
        let is_warned = orders.row().await.incomplete_since().is_some();
        if self.needs_backfill && !is_warned && !is_finished {
            assert_eq!(orders.bank.counts(), BTreeMap::new(), "deliveries without a warning");
            return false;
        }
        self.run().await;
        (is_warned || !self.needs_backfill) && self.rng.bool()
    }

    /// Repeats the command until it succeeds or refuses. Follows half of the refusals' advice, which must work.
    async fn repeat_to_the_end(&mut self) {
        // What a killed process has sent may still arrive.
        sleep(secs(10)).await;
        let Err(error) = self.orders.backfill().await else { return };
        assert!(error.exit == Exit::Refused && self.is_disturbed, "{error:?}");
        let is_paused = self.orders.site.survey().await.pause.is_editing();
        assert_ne!(is_paused, error.to_string().ends_with("nothing was changed"), "{error:?}");
        if self.rng.bool() {
            self.empty_view().await;
            self.orders.restart().await.unwrap();
        }
    }
}

/// Returns what happened, and whether the view is wrong although it looks healthy.
async fn play(seed: u64, undoes_changes: bool) -> (BTreeSet<&'static str>, bool) {
    let mut rng = Rng::with_seed(seed);
    let partitions = rng.usize(1..=3);
    let mut orders = Orders::new(partitions, ITEMS * 2 / 3);
    orders.settings.margin = secs(rng.u64(1..=10));
    if !undoes_changes {
        orders.settings.view_type = "NEW_IMAGE".to_owned();
    }
    let mut sights = BTreeSet::new();
    if rng.bool() {
        orders.run(Subscription::new(STREAM)).await;
        sights.insert("read before");
    }
    let mut faults = rng.fork();
    orders.bank.inject(move |_| match faults.u8(..10) {
        0 => Fault::LostReply,
        1 => Fault::Late(Duration::from_millis(faults.u64(..8_000))),
        _ => Fault::None,
    });
    let mut writer = rng.fork();
    let write = async {
        loop {
            sleep(Duration::from_millis(writer.u64(..2_000))).await;
            match writer.u8(..30) {
                0 => orders.roll_over(writer.usize(..partitions)),
                kind => orders.write(writer.u32(..ITEMS), kind < 8),
            }
        }
    };
    let mut operator = Operator {
        orders: &orders,
        rng,
        sights,
        elsewhere: tempfile::tempdir().unwrap(),
        needs_backfill: true,
        is_disturbed: false,
    };
    tokio::select! {
        biased;
        () = operator.play() => {}
        () = write => {}
    }
    orders.bank.inject(|_| Fault::None);
    sleep(secs(10)).await;
    let ending = if orders.site.survey().await.pause.is_editing() {
        "ends refused"
    } else if orders.row().await.incomplete_since().is_some() {
        "ends with a warning"
    } else {
        "ends exact"
    };
    operator.sights.insert(ending);
    (operator.sights, ending == "ends exact" && !orders.is_exact().await)
}

#[test]
fn no_history_of_backfills_leaves_a_wrong_view() {
    play_seeds(&SIGHTS, async |seed| {
        let (sights, is_wrong) = play(seed, true).await;
        assert!(!is_wrong);
        sights
    });
}

#[seeded::test]
async fn the_model_notices_if_the_changes_are_not_undone() {
    for seed in 0..10 {
        if play(seed, false).await.1 {
            return;
        }
    }
    panic!("no view was wrong");
}
