//! Rows that an operator edits while they are held.

use std::assert_matches;

use super::*;

/// The owner never overwrites the edit, whatever the counter.
#[seeded::test]
async fn manually_edited_row_is_not_overwritten() {
    let rows = [
        edited("1", Some("3")),
        edited("1", Some("SHARD_END")),
        edited("8", Some("11")),
        edited("2", Some("11")),
    ];
    for write in WRITES {
        for found in &rows {
            let (scene, mut lease) = holding(&[Fault::Refused(Some(found.clone()))]).await;
            let hold = write.on(&scene.store, &mut lease).await.unwrap();
            let Hold::Lost(Some(row)) = hold else { panic!("{write:?} {found}: {hold:?}") };
            assert!(row.is_owned_by(&me()), "the row is returned unchanged");
            scene.assert_over();
        }
    }
}

/// The renewal is applied and its reply lost, and then the operator edits the row.
#[seeded::test]
async fn manual_edit_after_a_lost_reply_is_detected() {
    for write in WRITES {
        for checkpoint in ["11", "3", "90"] {
            let script = [Fault::ReplyLostThenEdited(checkpoint), Fault::Stale];
            let (scene, mut lease) = holding(&script).await;
            scene.store.renew(&mut lease, &owner_progress()).await.unwrap_err();
            let hold = write.on(&scene.store, &mut lease).await.unwrap();
            assert_matches!(hold, Hold::Lost(Some(_)), "{write:?} {checkpoint}");
            scene.assert_over();
        }
    }
}

#[seeded::test]
async fn every_owner_write_requires_the_last_seen_checkpoint() {
    let required = |write: &UpdateItemInput| {
        let condition = write.condition_expression().unwrap().to_owned();
        let seen = write.expression_attribute_values().unwrap().get(":if_checkpoint").cloned();
        (condition, seen)
    };
    for write in WRITES {
        let (scene, mut lease) = holding(&[Fault::None, Fault::None]).await;
        scene.store.renew(&mut lease, &owner_progress()).await.unwrap();
        write.on(&scene.store, &mut lease).await.unwrap();
        let writes = scene.table.lock().unwrap().writes.clone();
        let (condition, seen) = required(&writes[1]);
        assert!(condition.contains("attribute_not_exists(#checkpoint)"), "{condition}");
        assert_eq!(seen, None);
        let (condition, seen) = required(&writes[2]);
        assert!(condition.contains("#checkpoint = :if_checkpoint"), "{condition}");
        assert_eq!(seen, Some(AttributeValue::S("12".into())), "{write:?}");
    }
}
