//! Cases for who may acquire a shard, and what an acquisition writes.

use std::time::Duration;

use tokio::task::JoinSet;

use super::{Bench, Broken, CaseResult, at, held, kept, owner, same, taken};
use crate::lease::{
    Acquire, Change, Checkpoint, Claim, Condition, Edit, LEASE_DURATION, OwnerId, OwnerProgress,
    ReleasePlan, Row, Update,
};

super::rules![
    a_row_that_is_not_there_can_be_taken:
        "Acquiring a shard that has no row must create the row with the new owner.",
    a_row_without_an_owner_can_be_taken:
        "A released shard must be available to any owner.",
    an_owner_can_take_its_own_row_again:
        "An owner must be able to reacquire its own unexpired lease.",
    a_live_lease_cannot_be_taken:
        "Acquiring another owner's unexpired lease must be rejected, and leave the row unchanged.",
    an_expired_lease_can_be_taken:
        "A lease must be available to another owner one millisecond after its expiry.",
    a_take_counts_from_now:
        "An acquisition must set the expiry to one lease duration after the store's current time.",
    a_take_moves_the_counter_by_one:
        "An acquisition must raise the lease counter by one.",
    a_take_shows_the_checkpoint_and_keeps_it:
        "An acquisition must return the stored checkpoint, and leave it unchanged.",
    a_take_says_when_the_shard_is_given_back:
        "An acquisition must store the owner's planned release time.",
    a_take_answers_the_claim:
        "An acquisition must remove the claim from the row.",
    a_take_on_an_old_look_is_tried_again_if_the_row_is_free:
        "An acquisition based on an outdated read must succeed if the lease is now free.",
    a_take_on_an_old_look_is_refused_if_the_row_is_live:
        "An acquisition based on an outdated read must be rejected if another owner now holds the lease.",
    a_take_with_an_old_counter_cannot_land:
        "A write to a free row must be rejected if its condition has an outdated or missing counter.",
    of_many_that_take_a_row_at_once_one_has_it:
        "Exactly one of many concurrent acquisitions of a shard must succeed.",
];

async fn a_row_that_is_not_there_can_be_taken(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    same("the owner", taken.row.owner, Some(owner("me")))?;
    same("whether it had expired", taken.had_expired, false)?;
    same("the row as it is read", Some(owner("me")), bench.row().await?.owner)
}

async fn a_row_without_an_owner_can_be_taken(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("other")).await?.lease;
    kept(bench.store.release(&mut lease, &OwnerProgress::default()).await?)?;
    let taken = bench.take(&owner("me")).await?;
    same("the owner", taken.row.owner, Some(owner("me")))?;
    same("whether it had expired", taken.had_expired, false)
}

async fn an_owner_can_take_its_own_row_again(bench: &Bench) -> CaseResult {
    bench.take(&owner("me")).await?;
    let taken = bench.take(&owner("me")).await?;
    same("whether it had expired", taken.had_expired, false)
}

async fn a_live_lease_cannot_be_taken(bench: &Bench) -> CaseResult {
    let theirs = bench.take(&owner("other")).await?.row;
    for wait in [Duration::ZERO, LEASE_DURATION] {
        bench.clock.advance(wait);
        let found = held(bench.acquire(&owner("me")).await?)?;
        same("the row of a refused take", found.as_ref(), Some(&theirs))?;
        same("the row as it is read", bench.row().await?, theirs.clone())?;
    }
    Ok(())
}

async fn an_expired_lease_can_be_taken(bench: &Bench) -> CaseResult {
    bench.take(&owner("other")).await?;
    bench.clock.advance(LEASE_DURATION + Duration::from_millis(1));
    let taken = bench.take(&owner("me")).await?;
    same("the owner", taken.row.owner, Some(owner("me")))?;
    same("whether it had expired", taken.had_expired, true)
}

async fn a_take_counts_from_now(bench: &Bench) -> CaseResult {
    let now = bench.store.now();
    let taken = bench.take(&owner("me")).await?;
    same("the expiry", taken.row.expiry, Some(now + LEASE_DURATION))
}

async fn a_take_moves_the_counter_by_one(bench: &Bench) -> CaseResult {
    let first = bench.take(&owner("me")).await?.row.counter;
    let second = bench.take(&owner("me")).await?.row.counter;
    same("the counter", second, first.map(|counter| counter + 1))
}

async fn a_take_shows_the_checkpoint_and_keeps_it(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("other")).await?.lease;
    kept(bench.store.release(&mut lease, &at("49")?).await?)?;
    let taken = bench.take(&owner("me")).await?;
    let expected: Option<Checkpoint> = at("49")?.checkpoint;
    same("the checkpoint", taken.row.checkpoint.as_ref(), expected.as_ref())?;
    same("the lease's checkpoint", taken.lease.checkpoint(), expected.as_ref())?;
    same("the checkpoint as it is read", bench.row().await?.checkpoint, expected)
}

async fn a_take_says_when_the_shard_is_given_back(bench: &Bench) -> CaseResult {
    for at in [None, Some(bench.store.now() + Duration::from_secs(60))] {
        let seen = bench.row_at(&bench.key()).await?;
        let me = owner("me");
        let taken = taken(bench.store.acquire(&bench.key(), &me, seen.as_ref(), at).await?)?;
        let expected = Some(ReleasePlan { owner: me, at });
        same("what is announced", taken.row.release.as_ref(), expected.as_ref())?;
        same("what is read", bench.row().await?.release, expected)?;
    }
    Ok(())
}

async fn a_take_answers_the_claim(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("other")).await?;
    let Row { counter, checkpoint, .. } = taken.row;
    let held = Condition::Held { owner: owner("other"), counter, checkpoint };
    let until = bench.store.now() + Duration::from_secs(60);
    let claim = Edit::Set(Claim { by: owner("me"), until });
    let change = Change { claim, ..Change::default() };
    let update = bench.store.write(&bench.key(), &held, &change).await?;
    same("whether the claim was written", matches!(update, Update::Applied(_)), true)?;
    bench.clock.advance(LEASE_DURATION + Duration::from_millis(1));
    same("the claim", bench.take(&owner("me")).await?.row.claim, None)
}

async fn a_take_on_an_old_look_is_tried_again_if_the_row_is_free(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("other")).await?.lease;
    let seen = bench.row().await?;
    kept(bench.store.release(&mut lease, &at("7")?).await?)?;
    for look in [None, Some(&seen)] {
        let me = OwnerId::unique("me");
        let taken = taken(bench.store.acquire(&bench.key(), &me, look, None).await?)?;
        same("the checkpoint", taken.row.checkpoint, at("7")?.checkpoint)?;
        bench.clock.advance(LEASE_DURATION + Duration::from_millis(1));
    }
    Ok(())
}

async fn a_take_on_an_old_look_is_refused_if_the_row_is_live(bench: &Bench) -> CaseResult {
    let theirs = bench.take(&owner("other")).await?.row;
    let acquired = bench.store.acquire(&bench.key(), &owner("me"), None, None).await?;
    same("the row of a refused take", held(acquired)?, Some(theirs))
}

async fn a_take_with_an_old_counter_cannot_land(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("other")).await?.lease;
    let row = kept(bench.store.release(&mut lease, &OwnerProgress::default()).await?)?;
    let old = row.counter.map(|counter| counter - 1);
    for counter in [None, old] {
        let now = bench.store.now();
        let condition = Condition::Free { owner: owner("me"), now, counter };
        let change = Change { owner: Edit::Set(owner("me")), ..Change::default() };
        let update = bench.store.write(&bench.key(), &condition, &change).await?;
        let found = bench.refused(update)?;
        same("the row that a write with an old counter met", found, Some(row.clone()))?;
        same("the row as it is read", bench.row().await?, row.clone())?;
    }
    Ok(())
}

async fn of_many_that_take_a_row_at_once_one_has_it(bench: &Bench) -> CaseResult {
    const RUNS: usize = 32;
    for _ in 0..4 {
        let seen = bench.row_at(&bench.key()).await?;
        let mut runs = JoinSet::new();
        for _ in 0..RUNS {
            let store = bench.store.clone();
            let key = bench.key();
            let seen = seen.clone();
            runs.spawn(async move {
                let me = OwnerId::unique("run");
                store.acquire(&key, &me, seen.as_ref(), None).await
            });
        }
        let mut takers = Vec::new();
        for run in runs.join_all().await {
            if let Acquire::Taken(taken) = run? {
                takers.push(taken.lease.owner().clone());
            }
        }
        same("the number of takers", takers.len(), 1)?;
        let row = bench.row().await?;
        same("the owner", row.owner.as_ref(), takers.first())?;
        let before = seen.and_then(|row| row.counter).unwrap_or(0);
        same("the counter", row.counter, Some(before + 1))?;
        bench.clock.advance(LEASE_DURATION + Duration::from_millis(1));
    }
    Ok::<(), Broken>(())
}
