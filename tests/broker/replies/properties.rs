//! Property: whatever faults the replies have, every record is delivered in order, and a shard ends
//! exactly if it is closed (§distrust-one-reply, §ends-where-closed).

use std::sync::{Arc, Mutex};

use leasehold::Run;
use leasehold::stream::{Page, SourceError};
use leasehold_testkit::sample::sized;
use leasehold_testkit::seed;
use proptest::prelude::*;
use tokio::time::sleep;

use super::{cut_off, nothing, secs, thin};
use crate::support::scripted::{Asked, Scripted};
use crate::support::{Scene, play_seeded};

/// How a reply is corrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The reply is unchanged.
    None,
    /// `{}`.
    Thin,
    /// No records, no iterator and zero lag.
    Nothing,
    /// The records, with no iterator and zero lag.
    NoIterator,
    /// Only this many records, and no iterator.
    Cut(usize),
    /// An error for a truncated reply.
    Error,
    /// No records, and the request's own iterator.
    Empty,
    /// The same, with zero lag.
    EmptyAtTip,
    /// The records, and the request's own iterator.
    Circle,
    /// The previous reply again.
    Repeated,
    /// The records in reverse order, with one duplicate.
    Backwards,
}

impl Fault {
    /// Whether only another reply can distinguish it from a real end.
    fn may_be_the_end(self) -> bool {
        matches!(self, Self::Thin | Self::Nothing | Self::NoIterator | Self::Cut(_))
    }
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        3 => Just(Fault::None),
        1 => Just(Fault::Thin),
        1 => Just(Fault::Nothing),
        1 => Just(Fault::NoIterator),
        1 => (0..3usize).prop_map(Fault::Cut),
        1 => Just(Fault::Error),
        1 => Just(Fault::Empty),
        1 => Just(Fault::EmptyAtTip),
        1 => Just(Fault::Circle),
        1 => Just(Fault::Repeated),
        1 => Just(Fault::Backwards),
    ]
}

/// A service with these faults. A closed shard gets no two false ends in a row, since no client
/// could detect that.
fn faulty(scene: &Scene, faults: Vec<Fault>, is_closed: bool) -> Scripted {
    let mut last: Option<Page> = None;
    let mut looked_like_the_end = false;
    Scripted::new(scene).pages_of(3).replying(move |asked: &Asked, page: Page| {
        let fault = faults.get(asked.n).copied().unwrap_or(Fault::None);
        let again = is_closed && looked_like_the_end && fault != Fault::Error;
        let fault = if again { Fault::None } else { fault };
        if fault != Fault::Error {
            looked_like_the_end = fault.may_be_the_end();
        }
        let same = Some(asked.iterator.clone());
        let changed = match fault {
            Fault::None => page.clone(),
            Fault::Thin => thin(),
            Fault::Nothing => nothing(),
            Fault::NoIterator => Page { behind_ms: Some(0), ..Page { next: None, ..page.clone() } },
            Fault::Cut(most) => {
                let records = page.records.iter().take(most).cloned().collect();
                Page { records, next: None, has_children: false, ..page.clone() }
            }
            Fault::Error => return Err::<_, SourceError>(cut_off()),
            Fault::Empty => Page { next: same, behind_ms: Some(9), ..Page::default() },
            Fault::EmptyAtTip => Page { next: same, ..nothing() },
            Fault::Circle => Page { next: same, has_children: false, ..page.clone() },
            Fault::Repeated => last.clone().unwrap_or_else(|| page.clone()),
            Fault::Backwards => {
                let mut page = page.clone();
                page.records.reverse();
                page.records.extend(page.records.last().cloned());
                page
            }
        };
        last = Some(page);
        Ok(changed)
    })
}

/// A shard's delivered records, without duplicates.
fn first_deliveries(scene: &Scene, shard: &str) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    scene.notes.of(shard).into_iter().filter(|text| seen.insert(text.clone())).collect()
}

async fn read(faults: Vec<Fault>, closes: bool, names_children: bool) -> Result<(), TestCaseError> {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let story = faults.clone();
    let service = faulty(&scene, faults, closes);
    let service = if names_children { service } else { service.without_children() };
    scene.put(&shard, 0..8);
    let children = Arc::<Mutex<Vec<String>>>::default();
    if closes {
        *children.lock().unwrap() = scene.stream.split(&shard).to_vec();
    }
    let later = async {
        sleep(secs(3)).await;
        if !closes {
            scene.put(&shard, 8..16);
        }
        sleep(secs(200)).await;
        if !closes {
            scene.put(&shard, 16..20);
        }
    };
    let broker = service.noting(&scene);
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(300))), later);
    prop_assert!(summary.is_ok(), "{story:?}: {summary:?}");
    let put: Vec<_> = (0..if closes { 8 } else { 20 }).map(|n| n.to_string()).collect();
    prop_assert_eq!(first_deliveries(&scene, &shard), put, "{:?}", &story);
    prop_assert_eq!(scene.table.row(&shard).await.is_finished(), closes, "{:?}", &story);
    let children = children.lock().unwrap().clone();
    for child in children {
        let has_begun = scene.table.row(&child).await.counter.is_some();
        prop_assert!(has_begun, "the children are read: {:?}", &story);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(32, 256), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn everything_is_delivered_in_order_and_no_open_shard_ends(
        faults in prop::collection::vec(fault(), 0..40),
        closes: bool,
        names_children: bool,
    ) {
        play_seeded(seed::current(), read(faults, closes, names_children))?;
    }
}
