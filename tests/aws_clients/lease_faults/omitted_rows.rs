//! Replies that omit the row.

use std::assert_matches;

use super::*;

#[seeded::test]
async fn rejection_without_the_row_is_resolved_by_a_read() {
    for write in WRITES {
        let (scene, mut lease) = holding(&[Fault::ReplyLost, Fault::Terse]).await;
        write.on(&scene.store, &mut lease).await.unwrap_err();
        let hold = write.on(&scene.store, &mut lease).await.unwrap();
        assert_matches!(hold, Hold::Kept(_), "{write:?}");
        assert_eq!(scene.table.lock().unwrap().reads, 1, "{write:?}");
        scene.assert_over();
    }
    let scene = following(&[Fault::ReplyLost, Fault::Terse]);
    scene.store.acquire(&key(), &me(), None, None).await.unwrap_err();
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    assert_matches!(acquired, Acquire::Taken(_));
}

/// If that read fails too, the outcome is unknown and the lease is not lost.
#[seeded::test]
async fn failed_read_after_a_rejection_is_a_transient_error() {
    for write in WRITES {
        let (scene, mut lease) = holding(&[Fault::ReplyLost, Fault::Terse, Fault::Terse]).await;
        scene.table.lock().unwrap().unread = vec![(500, "InternalServerError")];
        write.on(&scene.store, &mut lease).await.unwrap_err();
        let error = write.on(&scene.store, &mut lease).await.unwrap_err();
        assert!(error.is_transient(), "{write:?}: {error}");
        let hold = write.on(&scene.store, &mut lease).await.unwrap();
        assert_matches!(hold, Hold::Kept(_), "{write:?}");
    }
}

/// The start position comes from the acquisition's reply, so a missing row must be fetched
/// (§position-from-reply).
#[seeded::test]
async fn row_missing_from_a_writes_reply_is_read_back() {
    let scene = following(&[Fault::None]);
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    let Acquire::Taken(taken) = acquired else { panic!("{acquired:?}") };
    let mut lease = taken.lease;
    scene.follow(&[Fault::None, Fault::AppliedTersely]);
    scene.store.release(&mut lease, &owner_progress()).await.unwrap();
    let seen = scene.store.rows(&[key()]).await.unwrap().remove(0).unwrap();
    let acquired = scene.store.acquire(&key(), &me(), seen.as_ref(), None).await.unwrap();
    let Acquire::Taken(taken) = acquired else { panic!("{acquired:?}") };
    assert_eq!(taken.row.checkpoint, owner_progress().checkpoint);
}
