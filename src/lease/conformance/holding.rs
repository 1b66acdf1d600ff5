//! Cases for an owner's writes, and for detecting a lost lease.

use std::time::Duration;

use super::{BadLine, Bench, CaseResult, at, kept, lost, owner, same, unanswered};
use crate::lease::{
    Attempts, Change, Checkpoint, Condition, Edit, FENCE_AFTER, LEASE_DURATION, Lease, LeaseStore,
    OwnerProgress, Progress, RETRY_AFTER_FAILURE, Row, ShardFailure, StoreErrorKind, Update,
};
use crate::time::Timestamp;

super::rules![
    a_renewal_counts_from_now_and_moves_the_counter_by_one:
        "A renewal must set the expiry from the store's current time, and raise the counter by one.",
    a_renewal_stores_the_checkpoint_in_the_same_write:
        "A renewal must store the checkpoint and its time in the same write.",
    progress_is_stored_with_the_checkpoint_that_it_belongs_to:
        "A batch's attempts must be stored with their checkpoint, and kept until a write replaces or removes them.",
    a_checkpoint_leaves_the_expiry_as_it_is:
        "Storing a checkpoint without renewing must leave the expiry unchanged.",
    a_release_clears_the_owner_and_keeps_the_checkpoint:
        "An ordinary release must remove the owner, the expiry and the planned release, and keep the checkpoint.",
    a_release_can_leave_an_expiry:
        "A row must keep an expiry without an owner, and be free to acquire before that time.",
    a_release_stores_the_last_checkpoint_in_the_same_write:
        "A release must store the final checkpoint in the same write.",
    a_shard_that_has_failed_says_so_until_it_is_taken:
        "A failure stored with a release must stay in the row until the next acquisition removes it.",
    a_released_shard_can_be_released_again:
        "Repeating a release must return no error, and leave the row unchanged.",
    whoever_lost_the_row_writes_nothing:
        "After another owner has acquired the lease, every write of the former owner must be rejected.",
    a_row_without_an_owner_is_lost:
        "A former owner's renewal must be rejected even if the row no longer has an owner.",
    an_expired_lease_that_nobody_took_can_be_renewed:
        "An owner must be able to renew its expired lease if no other owner has acquired it.",
    a_checkpoint_never_moves_back:
        "Storing a numerically smaller checkpoint must fail, and leave the row unchanged.",
    a_checkpoint_never_replaces_the_end_of_the_shard:
        "Replacing SHARD_END with a sequence number must fail, and leave the row unchanged.",
    no_checkpoint_leaves_the_one_that_is_there:
        "A renewal without a checkpoint must keep the stored checkpoint.",
    a_late_write_of_ones_own_is_written_over:
        "A renewal must succeed after an earlier renewal was applied but its reply was lost.",
    a_row_that_a_hand_has_edited_is_lost_whatever_the_counter:
        "After a manual edit of the checkpoint, the owner's writes must be rejected, even if the counter is unchanged.",
    a_hand_is_told_from_a_lost_reply_of_ones_own:
        "A manual edit of the checkpoint must end the lease even if it follows a renewal whose reply was lost.",
    a_hand_that_raises_the_counter_alone_moves_no_position:
        "After a manual edit that only raises the counter, the owner must keep its lease and store its checkpoint.",
    what_a_hand_has_edited_can_be_taken_anew_by_its_owner:
        "After a manual edit of the checkpoint, the owner must be able to reacquire the lease and continue from there.",
    a_key_that_a_hand_has_released_is_not_parked_again_beside_another:
        "Parking a new key must not restore a parked key that a manual edit has removed.",
    a_write_with_an_old_counter_cannot_land:
        "An owner's write must be rejected if its condition has an outdated or missing counter.",
    a_write_whose_reply_was_lost_is_known_by_its_row:
        "Repeating an applied write must be rejected, and the row must show the first write.",
    a_held_row_that_is_not_there_is_not_made:
        "An owner's write to a missing row must be rejected, and must not create the row.",
];

async fn a_renewal_counts_from_now_and_moves_the_counter_by_one(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let mut lease = taken.lease;
    bench.clock.advance(Duration::from_secs(3));
    let row = kept(bench.store.renew(&mut lease, &OwnerProgress::default()).await?)?;
    let expected = Row {
        expiry: Some(bench.store.now() + LEASE_DURATION),
        counter: taken.row.counter.map(|counter| counter + 1),
        ..taken.row
    };
    same("the renewed row", &row, &expected)?;
    same("the row as it is read", bench.row().await?, expected)
}

async fn a_renewal_stores_the_checkpoint_in_the_same_write(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let mut lease = taken.lease;
    let owner_progress =
        OwnerProgress { checkpoint_at: Some(Timestamp::from_secs(1_699_999_999)), ..at("12")? };
    let row = kept(bench.store.renew(&mut lease, &owner_progress).await?)?;
    same("the checkpoint", row.checkpoint.as_ref(), owner_progress.checkpoint.as_ref())?;
    same("its time", row.checkpoint_at, owner_progress.checkpoint_at)?;
    same("the counter", row.counter, taken.row.counter.map(|counter| counter + 1))?;
    same("the lease's checkpoint", lease.checkpoint(), owner_progress.checkpoint.as_ref())?;
    same("the row as it is read", bench.row().await?, row)
}

async fn progress_is_stored_with_the_checkpoint_that_it_belongs_to(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    let attempts = |tries| Progress {
        attempts: Some(Attempts { tries, ..Attempts::default() }),
        ..Progress::default()
    };
    let owner_progress = OwnerProgress { progress: Some(attempts(1)), ..OwnerProgress::default() };
    let row = kept(bench.store.renew(&mut lease, &owner_progress).await?)?;
    same("before any checkpoint", row.progress(), attempts(1))?;
    let owner_progress = OwnerProgress { progress: Some(attempts(2)), ..at("12")? };
    let row = kept(bench.store.renew(&mut lease, &owner_progress).await?)?;
    same(
        "its checkpoint",
        row.attempts.and_then(|attempts| attempts.checkpoint),
        at("12")?.checkpoint,
    )?;
    let row = kept(bench.store.renew(&mut lease, &OwnerProgress::default()).await?)?;
    same("an owner that says nothing leaves it", row.progress().attempts, attempts(2).attempts)?;
    let owner_progress =
        OwnerProgress { progress: Some(Progress::default()), ..OwnerProgress::default() };
    let row = kept(bench.store.release(&mut lease, &owner_progress).await?)?;
    same("one that has none removes it", row.attempts, None)
}

async fn a_checkpoint_leaves_the_expiry_as_it_is(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let mut lease = taken.lease;
    bench.clock.advance(Duration::from_secs(3));
    let row = kept(bench.store.checkpoint(&mut lease, &at("12")?).await?)?;
    let expected = Row {
        checkpoint: at("12")?.checkpoint,
        counter: taken.row.counter.map(|counter| counter + 1),
        ..taken.row
    };
    same("the row", &row, &expected)?;
    same("the row as it is read", bench.row().await?, expected)
}

async fn a_release_clears_the_owner_and_keeps_the_checkpoint(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    let before = kept(bench.store.checkpoint(&mut lease, &at("12")?).await?)?;
    let row = kept(bench.store.release(&mut lease, &OwnerProgress::default()).await?)?;
    let expected = Row {
        owner: None,
        expiry: None,
        release: None,
        counter: before.counter.map(|counter| counter + 1),
        ..before
    };
    same("the released row", &row, &expected)?;
    same("the row as it is read", bench.row().await?, expected)
}

async fn a_release_can_leave_an_expiry(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    let expiry = Some(bench.store.now() + LEASE_DURATION);
    lease.expiry_to_leave = expiry;
    kept(bench.store.release(&mut lease, &OwnerProgress::default()).await?)?;
    let row = bench.row().await?;
    same("the released row's owner and expiry", (row.owner, row.expiry), (None, expiry))?;
    let taken = bench.take(&owner("next")).await?;
    same("the next owner", taken.row.owner, Some(owner("next")))
}

async fn a_release_stores_the_last_checkpoint_in_the_same_write(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let mut lease = taken.lease;
    let row = kept(bench.store.release(&mut lease, &at("SHARD_END")?).await?)?;
    same("the checkpoint", row.checkpoint, Some(Checkpoint::ShardEnd))?;
    same("the owner", row.owner, None)?;
    same("the counter", row.counter, taken.row.counter.map(|counter| counter + 1))
}

async fn a_shard_that_has_failed_says_so_until_it_is_taken(bench: &Bench) -> CaseResult {
    let failure = ShardFailure {
        why: "no good".to_owned(),
        again_at: bench.store.now() + RETRY_AFTER_FAILURE,
    };
    let owner_progress = OwnerProgress { failure: Some(failure.clone()), ..at("12")? };
    let mut lease = bench.take(&owner("me")).await?.lease;
    // The first attempt's reply is lost, and the retry finds its values already stored.
    unanswered(BadLine::deaf(&bench.store).release(&mut lease, &owner_progress).await)?;
    let row = kept(bench.store.release(&mut lease, &owner_progress).await?)?;
    same("what it failed with", row.failed_with(), Some(&failure))?;
    same("the row as it is read", bench.row().await?, row)?;
    same("after a take", bench.take(&owner("other")).await?.row.failure, None)
}

async fn a_released_shard_can_be_released_again(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    kept(bench.store.release(&mut lease, &at("5")?).await?)?;
    let row = bench.row().await?;
    // Releasing a second time is not an error, whichever result it returns.
    bench.store.release(&mut lease, &at("5")?).await?;
    same("the row as it is read", bench.row().await?, row)
}

/// Loses the row to another owner, who has got to checkpoint 20.
async fn loser(bench: &Bench) -> Result<(Lease, Row), super::Broken> {
    let lease = bench.take(&owner("me")).await?.lease;
    bench.clock.advance(LEASE_DURATION + Duration::from_millis(1));
    let mut theirs = bench.take(&owner("other")).await?.lease;
    let row = kept(bench.store.checkpoint(&mut theirs, &at("20")?).await?)?;
    Ok((lease, row))
}

async fn whoever_lost_the_row_writes_nothing(bench: &Bench) -> CaseResult {
    let (lease, theirs) = loser(bench).await?;
    let owner_progress = at("30")?;
    let holds = [
        ("a renewal", bench.store.renew(&mut lease.clone(), &owner_progress).await?),
        ("a checkpoint", bench.store.checkpoint(&mut lease.clone(), &owner_progress).await?),
        ("a release", bench.store.release(&mut lease.clone(), &owner_progress).await?),
    ];
    for (what, hold) in holds {
        same(what, lost(hold)?, Some(theirs.clone()))?;
    }
    same("the row as it is read", bench.row().await?, theirs)
}

async fn a_row_without_an_owner_is_lost(bench: &Bench) -> CaseResult {
    let (mut lease, theirs) = loser(bench).await?;
    let Row { counter, checkpoint, .. } = theirs;
    let held = Condition::Held { owner: owner("other"), counter, checkpoint };
    let change = Change { owner: Edit::Remove, expiry: Edit::Remove, ..Change::default() };
    bench.store.write(&bench.key(), &held, &change).await?;
    let row = bench.row().await?;
    same("the owner", row.owner.as_ref(), None)?;
    same("a renewal", lost(bench.store.renew(&mut lease, &at("30")?).await?)?, Some(row.clone()))?;
    same("the row as it is read", bench.row().await?, row)
}

async fn an_expired_lease_that_nobody_took_can_be_renewed(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    bench.clock.advance(LEASE_DURATION * 2);
    let row = kept(bench.store.renew(&mut lease, &OwnerProgress::default()).await?)?;
    same("the expiry", row.expiry, Some(bench.store.now() + LEASE_DURATION))
}

/// Tries to move the checkpoint back from `from` to `to`.
async fn cannot_go_back(bench: &Bench, from: &str, to: &str) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    let row = kept(bench.store.renew(&mut lease, &at(from)?).await?)?;
    let owner_progress = at(to)?;
    let answers = [
        bench.store.renew(&mut lease.clone(), &owner_progress).await,
        bench.store.checkpoint(&mut lease.clone(), &owner_progress).await,
        bench.store.release(&mut lease.clone(), &owner_progress).await,
    ];
    for answer in answers {
        let kind = answer.err().map(|error| error.kind());
        same("the error", kind, Some(StoreErrorKind::Row))?;
    }
    same("the row as it is read", bench.row().await?, row)
}

async fn a_checkpoint_never_moves_back(bench: &Bench) -> CaseResult {
    // As text, 9 comes after 10.
    cannot_go_back(bench, "10", "9").await
}

async fn a_checkpoint_never_replaces_the_end_of_the_shard(bench: &Bench) -> CaseResult {
    cannot_go_back(bench, "SHARD_END", &"9".repeat(129)).await
}

async fn no_checkpoint_leaves_the_one_that_is_there(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    kept(bench.store.renew(&mut lease, &at("12")?).await?)?;
    for _ in 0..2 {
        let row = kept(bench.store.renew(&mut lease, &OwnerProgress::default()).await?)?;
        same("the checkpoint", row.checkpoint, at("12")?.checkpoint)?;
    }
    Ok(())
}

async fn a_late_write_of_ones_own_is_written_over(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let mut lease = taken.lease;
    // An attempt whose reply was lost, with an older checkpoint.
    unanswered(BadLine::deaf(&bench.store).renew(&mut lease, &at("5")?).await)?;
    // After this long the next renewal is a new one, with its own expiry.
    bench.clock.advance(FENCE_AFTER);
    let row = kept(bench.store.renew(&mut lease, &at("6")?).await?)?;
    same("the checkpoint", row.checkpoint, at("6")?.checkpoint)?;
    same("the expiry", row.expiry, Some(bench.store.now() + LEASE_DURATION))?;
    same("the counter", row.counter, taken.row.counter.map(|counter| counter + 2))
}

/// Manually edits the checkpoint of a held row, with or without changing the counter.
async fn edit(bench: &Bench, to: &str, counter: Edit<u64>) -> Result<Row, super::Broken> {
    let before = bench.row().await?;
    let change = Change { counter, checkpoint: at(to)?.checkpoint.into(), ..Change::default() };
    let Row { counter, checkpoint, .. } = before;
    let condition =
        Condition::Held { owner: before.owner.unwrap_or(owner("me")), counter, checkpoint };
    match bench.store.write(&bench.key(), &condition, &change).await? {
        Update::Applied(row) => Ok(row),
        Update::Refused(row) => {
            Err(super::Broken(format!("a manual edit was rejected by {row:?}")))
        }
    }
}

async fn a_row_that_a_hand_has_edited_is_lost_whatever_the_counter(bench: &Bench) -> CaseResult {
    for (to, counter) in
        [("3", Edit::Leave), ("90", Edit::Leave), ("4", Edit::Set(900)), ("SHARD_END", Edit::Leave)]
    {
        let lease = bench.take(&owner("me")).await?.lease;
        let edited = edit(bench, to, counter).await?;
        for owner_progress in [OwnerProgress::default(), at("100")?] {
            let holds = [
                ("a renewal", bench.store.renew(&mut lease.clone(), &owner_progress).await?),
                (
                    "a checkpoint",
                    bench.store.checkpoint(&mut lease.clone(), &owner_progress).await?,
                ),
                ("a release", bench.store.release(&mut lease.clone(), &owner_progress).await?),
            ];
            for (what, hold) in holds {
                same(what, lost(hold)?, Some(edited.clone()))?;
            }
        }
        same("the row as it is read", bench.row().await?, edited)?;
    }
    Ok(())
}

async fn a_hand_is_told_from_a_lost_reply_of_ones_own(bench: &Bench) -> CaseResult {
    let deaf = BadLine::deaf(&bench.store);
    // Each renewal is applied and its reply lost. A manual edit then moves the checkpoint back, or
    // elsewhere.
    for (owner_progress, to) in [(at("6")?, "5"), (OwnerProgress::default(), "3"), (at("6")?, "90")]
    {
        let mut lease = bench.take(&owner("me")).await?.lease;
        kept(bench.store.renew(&mut lease, &at("5")?).await?)?;
        unanswered(deaf.renew(&mut lease, &owner_progress).await)?;
        let edited = edit(bench, to, Edit::Leave).await?;
        same(
            "a renewal",
            lost(bench.store.renew(&mut lease, &owner_progress).await?)?,
            Some(edited),
        )?;
    }
    // A manual edit that stores the value that this owner wrote changes nothing.
    let mut lease = bench.take(&owner("me")).await?.lease;
    unanswered(deaf.renew(&mut lease, &at("96")?).await)?;
    edit(bench, "96", Edit::Leave).await?;
    let row = kept(bench.store.renew(&mut lease, &at("96")?).await?)?;
    same("the checkpoint", row.checkpoint, at("96")?.checkpoint)
}

/// Releasing parked keys raises the counter. Covers a rise of one, like an owner's write, and of
/// more.
async fn a_hand_that_raises_the_counter_alone_moves_no_position(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let mut lease = taken.lease;
    let mut counter = taken.row.counter.unwrap_or(0);
    for (checkpoint, by) in [("5", 1), ("6", 7), ("7", 1)] {
        bench.clock.advance(Duration::from_secs(3));
        let before = bench.row().await?.checkpoint;
        let change = Change { counter: Edit::Set(counter + by), ..Change::default() };
        let held =
            Condition::Held { owner: owner("me"), counter: Some(counter), checkpoint: before };
        bench.store.write(&bench.key(), &held, &change).await?;
        let row = kept(bench.store.renew(&mut lease, &at(checkpoint)?).await?)?;
        same("the checkpoint", row.checkpoint, at(checkpoint)?.checkpoint)?;
        same("the counter", row.counter, Some(counter + by + 1))?;
        counter += by + 1;
    }
    Ok(())
}

async fn what_a_hand_has_edited_can_be_taken_anew_by_its_owner(bench: &Bench) -> CaseResult {
    let mut lease = bench.take(&owner("me")).await?.lease;
    kept(bench.store.renew(&mut lease, &at("5")?).await?)?;
    edit(bench, "3", Edit::Leave).await?;
    lost(bench.store.renew(&mut lease, &at("6")?).await?)?;
    let taken = bench.take(&owner("me")).await?;
    same("the position", taken.row.checkpoint, at("3")?.checkpoint)?;
    let mut lease = taken.lease;
    let row = kept(bench.store.renew(&mut lease, &at("4")?).await?)?;
    same("the checkpoint", row.checkpoint, at("4")?.checkpoint)
}

async fn a_key_that_a_hand_has_released_is_not_parked_again_beside_another(
    bench: &Bench,
) -> CaseResult {
    let parking = |keys: &[&str]| OwnerProgress {
        parked: Some(keys.iter().map(|key| (*key).to_owned()).collect()),
        ..OwnerProgress::default()
    };
    let mut lease = bench.take(&owner("me")).await?.lease;
    let row = kept(bench.store.renew(&mut lease, &parking(&["a", "b"])).await?)?;
    same("the parked keys", row.parked.clone(), parking(&["a", "b"]).parked)?;
    // A manual edit that does not change the counter.
    let me = owner("me");
    let condition = Condition::Held { owner: me, counter: row.counter, checkpoint: row.checkpoint };
    let parked = Edit::Set(["b".to_owned()].into());
    let change = Change { parked, ..Change::default() };
    bench.store.write(&bench.key(), &condition, &change).await?;
    bench.clock.advance(Duration::from_secs(3));
    let row = kept(bench.store.renew(&mut lease, &parking(&["a", "b", "c"])).await?)?;
    same("the parked keys", row.parked, parking(&["b", "c"]).parked)
}

async fn a_write_with_an_old_counter_cannot_land(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let mut lease = taken.lease;
    let row = kept(bench.store.renew(&mut lease, &at("6")?).await?)?;
    for counter in [None, taken.row.counter] {
        let checkpoint = row.checkpoint.clone();
        let condition = Condition::Held { owner: owner("me"), counter, checkpoint };
        let change = Change { owner: Edit::Remove, ..Change::default() };
        let update = bench.store.write(&bench.key(), &condition, &change).await?;
        let found = bench.refused(update)?;
        same("the row that a write with an old counter met", found, Some(row.clone()))?;
    }
    same("the row as it is read", bench.row().await?, row)
}

async fn a_write_whose_reply_was_lost_is_known_by_its_row(bench: &Bench) -> CaseResult {
    let taken = bench.take(&owner("me")).await?;
    let me = owner("me");
    let counter = taken.row.counter;
    let condition = Condition::Held { owner: me, counter, checkpoint: None };
    let change = Change {
        expiry: Edit::Set(bench.store.now() + LEASE_DURATION),
        counter: Edit::Set(taken.row.counter.map_or(1, |counter| counter + 1)),
        ..Change::default()
    };
    let first = bench.store.write(&bench.key(), &condition, &change).await?;
    let Update::Applied(row) = first else {
        return same("the first write", first, Update::Applied(taken.row));
    };
    same("whether the row shows the write", change.shown_by(&row), true)?;
    let second = bench.store.write(&bench.key(), &condition, &change).await?;
    same("the row that the same write met again", bench.refused(second)?, Some(row))
}

async fn a_held_row_that_is_not_there_is_not_made(bench: &Bench) -> CaseResult {
    for counter in [None, Some(1)] {
        let condition = Condition::Held { owner: owner("me"), counter, checkpoint: None };
        let change = Change { counter: Edit::Set(2), ..Change::default() };
        let update = bench.store.write(&bench.key(), &condition, &change).await?;
        same("the write", update, Update::Refused(None))?;
    }
    same("the row as it is read", bench.row_at(&bench.key()).await?, None)
}
