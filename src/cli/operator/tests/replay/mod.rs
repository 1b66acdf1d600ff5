//! Redrives of records whose keys are not parked, beside real runs: the guard (§redrive-not-overtaken), and `--replay`
//! (§replay-follows-redrive). `tests/process/tool/overtaken` has the commands themselves.

mod guard;
mod model;
mod refusals;

use std::cell::RefCell;
use std::path::PathBuf;

use tokio_util::sync::CancellationToken;

use super::unpark::calls::{Calls, Event};
use super::unpark::{FOREIGN, Mode, Setup, Shop, beside, by_key};
use super::*;
use crate::cli::operator::pause_state::PauseState;
use crate::cli::operator::redrive::{
    HandlingSettings, Marking, Mode as RedriveMode, Redrive, RedriveSource, Rest, Selection,
    StoreAccess, Unconfirmed, wait_for_paused_stream,
};

const WITHOUT_PARKING: Setup = Setup { parks_keys: false, ..Setup::BUCKET };

/// Longer than the margin of a replay's start, so that batches this far apart need different starts.
const APART: Duration = Duration::from_secs(70);

/// How long the reader takes at most to handle or give up what is in the stream.
const CATCH_UP: Duration = Duration::from_secs(20);

/// Where the given-up batches are redriven from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Store {
    Bucket,
    StandardQueue,
    FifoQueue,
    File,
}

/// A shop whose handler has failed on some changes.
struct Outage {
    shop: Shop,
    /// The file that the next redrive reads instead of the destination.
    file: RefCell<Option<PathBuf>>,
    folder: tempfile::TempDir,
}

impl Outage {
    async fn start(store: Store, setup: Setup) -> Self {
        let mut shop = Shop::open(Setup { is_fifo: store == Store::FifoQueue, ..setup }).await;
        if store == Store::StandardQueue {
            let arn = "arn:aws:sqs:us-east-1:123456789012:failed";
            shop.from = RedriveSource::Destination(arn.parse().unwrap());
            shop.storage.contents().retention = Some(4 * DAY);
        }
        Self { shop, file: RefCell::default(), folder: tempfile::tempdir().unwrap() }
    }

    fn context(&self) -> &StreamContext {
        &self.shop.site.context
    }

    /// Puts the next change of each key, and lets the reader handle them.
    async fn handle(&self, keys: &[&str]) {
        keys.iter().for_each(|key| drop(self.shop.put(key)));
        sleep(CATCH_UP).await;
    }

    /// Like [`Self::handle`], while the handler fails on everything.
    async fn give_up(&self, keys: &[&str]) {
        let stored = self.shop.storage.len();
        self.shop.reject(Some(""));
        self.handle(keys).await;
        self.shop.reject(None);
        assert!(self.shop.storage.len() > stored);
    }

    /// `tea=1` is given up, and `tea=2` overtakes it.
    async fn overtake_tea(&self) {
        self.give_up(&["tea"]).await;
        self.handle(&["tea"]).await;
    }

    fn export(&self) {
        let path = self.folder.path().join("exported");
        std::fs::write(&path, self.shop.storage.bodies().join("\n")).unwrap();
        self.file.replace(Some(path));
    }

    async fn pause(&self) {
        pause::pause(self.context()).await.unwrap();
        pause::wait_for_release(self.context(), secs(60), |_| {}).await.unwrap();
    }

    /// Resumes the stream, and lets the reader catch up.
    async fn resume(&self) {
        self.shop.try_to_resume().await;
        sleep(CATCH_UP).await;
    }

    /// `redrive --apply`, which goes by the parked keys of this `survey`.
    async fn redrive_by(&self, survey: &Survey) -> Result<(), ToolError> {
        let calls = Calls::default();
        let aws = self.shop.storage.aws(calls.clone());
        let access = self.shop.access(&aws);
        let mode = RedriveMode::default();
        let mut redrive =
            Redrive::open(self.context(), survey, access, Selection::default(), mode)?;
        redrive.collect().await?;
        let result = Box::pin(self.shop.deliver(&mut redrive, &calls)).await;
        redrive.close_after(result).await
    }

    async fn redrive(&self) -> Result<(), ToolError> {
        self.redrive_by(&self.shop.site.survey().await).await
    }

    async fn replay(&self) -> Result<(), ToolError> {
        self.replay_with(&Calls::default()).await
    }

    /// `redrive --apply --replay`, with whatever is planned for one of its `calls`.
    async fn replay_with(&self, calls: &Calls) -> Result<(), ToolError> {
        let stop = CancellationToken::new();
        beside(self.run_replay(calls, &stop), self.shop.cause_event(calls, &stop)).await
    }

    async fn run_replay(&self, calls: &Calls, stop: &CancellationToken) -> Result<(), ToolError> {
        let shop = &self.shop;
        let context =
            &StreamContext { store: Arc::new(shop.table(calls)), ..self.context().clone() };
        let survey = Survey::read(context).await?;
        wait_for_paused_stream(context, &survey, |_| {}).await?;

        let aws = shop.storage.aws(calls.clone());
        let file = self.file.borrow().clone().map(RedriveSource::File);
        let kept = self.folder.path().join(format!("kept-{}", context.store.now().as_millis()));
        let from = file.as_ref().unwrap_or(&shop.from);
        let access = StoreAccess { from, kept: Some(kept), ..shop.access(&aws) };
        let marking = Some(Marking { unconfirmed: Unconfirmed::Apply, ..Marking::default() });
        let mode = RedriveMode { marking, stop: stop.clone(), ..RedriveMode::default() };
        let mut redrive = Redrive::open(context, &survey, access, Selection::default(), mode)?;
        let work = async {
            redrive.collect().await?;
            let settings = HandlingSettings { stops_at_overtaken: false, ..shop.settings(calls) };
            let survey = Survey::read(context).await?;
            if let Some(plan) = redrive.plan_replay(&survey).await? {
                redrive.rewind(&survey, &plan, &settings).await?;
            }
            redrive.deliver_all(settings, &mut |_, _| {}).await
        };
        let result = Box::pin(work).await;
        let result = redrive.close_after(result).await;

        // The error's advice continues with the file that has the rest.
        if let Rest::Saved(rest) = redrive.rest() {
            self.file.replace(Some(rest.path));
        }
        result
    }

    /// The keys whose last change is not the last that the handler has applied.
    fn stale_keys(&self) -> Vec<String> {
        let applied = self.shop.applied.lock().unwrap();
        let applied = by_key(&applied);
        let written = self.shop.written.borrow();
        let mut stale = Vec::new();
        for (key, values) in by_key(&written) {
            if applied.get(key).and_then(|values| values.last()) != values.last() {
                stale.push(key.to_owned());
            }
        }
        stale
    }

    /// How many of this stream's batches the destination has.
    fn stored_batches(&self) -> usize {
        self.shop.storage.len() - FOREIGN
    }

    #[track_caller]
    fn assert_newest_values(&self) {
        assert_eq!(self.stale_keys(), [""; 0], "{:?}", self.shop.applied.lock().unwrap());
    }
}

/// Plays `story` beside the runs of a shop without parking.
async fn play_outage(store: Store, story: impl AsyncFn(&Outage)) {
    let outage = Outage::start(store, WITHOUT_PARKING).await;
    outage.shop.while_reading(Box::pin(story(&outage))).await;
}
