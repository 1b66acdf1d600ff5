//! What the operator sees and does while a shard's lanes are ahead of its checkpoint.
//!
//! The key `x` has a lane of its own, apart from `hot` and `o`, both among two lanes and among ten.

mod documents;
mod failures;
mod finished;
mod model;
mod new_start;
mod parked;

use std::num::NonZeroUsize;

use super::*;
use crate::cli::operator::status::{ShardStatus, StreamStatus};
use crate::handler::HandlerError;
use crate::lease::{Checkpoint, Row};
use crate::record::Record;

/// A stream of one shard. A record's payload says what the handler does with it, and is unique.
struct Lanes {
    site: Site,
    count: usize,
    /// The payloads that the handler has accepted, with repeats.
    handled: Arc<Mutex<Vec<String>>>,
    /// Once this is set, the handler accepts every record at once.
    is_fixed: Arc<AtomicBool>,
}

fn text(record: &Record) -> String {
    String::from_utf8(record.data.to_vec()).unwrap()
}

impl Lanes {
    fn new(stream: &str, count: usize) -> Self {
        let site = Site::named(stream, 1);
        Self { site, count, handled: Arc::default(), is_fixed: Arc::default() }
    }

    /// Both sources with ten lanes, and one with two.
    fn of_each_kind() -> [Self; 3] {
        [Self::new("orders", 10), Self::new("orders", 2), Self::new("dynamodb:orders", 10)]
    }

    fn put(&self, key: &str, payload: impl ToString) -> SequenceNumber {
        self.site.stream.put(&id(0), key, payload.to_string()).unwrap()
    }

    /// Puts a record that is handled at once, so that there is a checkpoint, and then 1,000 slow ones of the key `hot`.
    fn put_hot_key(&self) {
        self.put("hot", "first");
        (0..1_000).for_each(|number| _ = self.put("hot", format!("slow {number}")));
    }

    fn subscription(&self) -> Subscription {
        Subscription::new(self.site.context.stream.clone())
            .start_at(Position::TrimHorizon)
            .parallelization_factor(NonZeroUsize::new(self.count).unwrap())
            .batch_size(1)
    }

    /// Takes a second for a `slow` record, fails on a `bad` one, and reports an outage for one that is `down`.
    fn handler(&self) -> impl Handler + use<> {
        let handled = self.handled.clone();
        let is_fixed = self.is_fixed.clone();
        move |batch: Batch| {
            let handled = handled.clone();
            let is_fixed = is_fixed.load(Ordering::SeqCst);
            async move {
                let has = |kind| !is_fixed && batch.iter().any(|it| text(it).starts_with(kind));
                if has("bad") {
                    return Err(HandlerError::new("no stock"));
                }
                if has("down") {
                    return Err(HandlerError::unavailable("no database"));
                }
                if has("slow") {
                    sleep(secs(1)).await;
                }
                handled.lock().unwrap().extend(batch.iter().map(text));
                Ok(())
            }
        }
    }

    /// Returns whether the run has succeeded.
    async fn run_with(
        &self,
        subscription: Subscription,
        handler: impl Handler,
        seconds: u64,
    ) -> bool {
        let broker = Broker::new(self.site.stream.clone(), TableLink::to(&self.site.table));
        let broker = broker.clock(self.site.clock.clone()).subscribe(subscription, handler);
        broker.run(Run::lasting(secs(seconds))).await.is_ok()
    }

    async fn run(&self, seconds: u64) -> bool {
        self.run_with(self.subscription(), self.handler(), seconds).await
    }

    /// Fixes the handler, and returns the payloads that a further run handles.
    async fn finish(&self) -> Vec<String> {
        self.is_fixed.store(true, Ordering::SeqCst);
        self.take_handled();
        assert!(self.run(30).await);
        self.take_handled()
    }

    fn take_handled(&self) -> Vec<String> {
        std::mem::take(&mut self.handled.lock().unwrap())
    }

    async fn status(&self) -> ShardStatus {
        StreamStatus::of(&self.site.context, &self.site.survey().await).shards.remove(0)
    }

    async fn row(&self) -> Row {
        self.site.survey().await.editable(&id(0)).unwrap()
    }

    async fn edit(&self, change: Change) {
        self.site.table.update(&self.site.key(0), &Condition::Always, &change).await.unwrap();
    }

    /// Another writer's reset to the same checkpoint raises the counter, and leaves the attributes that it does not know.
    async fn reset_by_another_writer(&self) {
        let counter = Edit::Set(self.row().await.counter.unwrap() + 1);
        self.edit(Change { counter, attempts: Edit::Remove, ..Change::default() }).await;
    }

    /// Plays a run on 300 records, of which only the 101st fails. Returns their sequence numbers.
    async fn block_on_the_101st(&self) -> Vec<SequenceNumber> {
        let put = |number| if number == 100 { self.put("x", "bad") } else { self.put("o", number) };
        let sequences: Vec<_> = (0..300).map(put).collect();
        assert!(!self.run(30).await);
        assert_eq!(self.row().await.checkpoint, Some(Checkpoint::At(sequences[99].clone())));
        assert_eq!(self.take_handled().len(), 299);
        sequences
    }
}
