//! Filters that cannot match a table's changes (§filter-can-match).

use std::num::NonZeroUsize;

use super::*;

const ON_IMAGE: &str = r#"{"dynamodb.NewImage.id.S": ["a"]}"#;

fn filtering(pattern: &str) -> Subscription {
    orders().filter(pattern.parse().unwrap())
}

#[seeded::test]
async fn corrected_filter_gets_every_change() {
    for (wrong, view_type, part, corrected) in [
        (
            r#"{"eventName": ["INSERT", "UPDATE"]}"#,
            "NEW_IMAGE",
            "MODIFY",
            r#"{"eventName": ["INSERT", "MODIFY"]}"#,
        ),
        (
            r#"{"dynamodb.Keys.id": ["a"]}"#,
            "NEW_IMAGE",
            r#"{"S":["a"]}"#,
            r#"{"dynamodb.Keys.id.S": ["a"]}"#,
        ),
        (ON_IMAGE, "KEYS_ONLY", "filter on Keys", r#"{"dynamodb.Keys.id.S": ["a"]}"#),
    ] {
        for lanes in [1, 10].map(|lanes| NonZeroUsize::new(lanes).unwrap()) {
            let scene = Scene::new(1);
            scene.table.report_view_type(view_type);
            scene.put("aaa");
            let run = |pattern| {
                scene.run(filtering(pattern).parallelization_factor(lanes), until_caught_up())
            };
            let error = run(wrong).await.unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
            assert_eq!(scene.handled(), "");
            run(corrected).await.unwrap();
            assert_eq!(scene.handled(), "aaa");
        }
    }
}

#[seeded::test]
async fn other_streams_go_on_beside_a_refused_one() {
    let scene = Scene::new(1);
    scene.put("a");
    scene.service.enable("refunds", 1).report_view_type("KEYS_ONLY");
    let noted = scene.clone();
    let handler = move |batch: Batch| {
        noted.note(&batch);
        std::future::ready(())
    };
    let refunds = Subscription::new("dynamodb:refunds").filter(ON_IMAGE.parse().unwrap());
    let broker = scene.broker(refunds, handler.clone()).subscribe(filtering(ON_IMAGE), handler);
    let later = async {
        sleep(secs(20)).await;
        scene.put("a");
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), later);
    assert!(result.unwrap_err().to_string().contains("refunds"));
    assert_eq!(scene.handled(), "aa");
}

#[seeded::test]
async fn replaced_stream_is_read_to_its_end_whatever_its_view_type() {
    let scene = Scene::new(1);
    scene.table.report_view_type("KEYS_ONLY");
    scene.put("b");
    scene.run(filtering(ON_IMAGE), until_caught_up()).await.unwrap_err();

    let shard = scene.shard();
    scene.table.disable();
    scene.service.enable("orders", 1);
    // The run may end by asking for the reset to the successor.
    if let Err(error) = scene.run(filtering(ON_IMAGE), until_caught_up()).await {
        assert!(!error.to_string().contains("LEASEHOLD_FILTER"), "{error}");
    }
    assert_eq!(scene.row(&shard).await.checkpoint, Some(Checkpoint::ShardEnd));
}

#[seeded::test]
async fn filter_that_code_gives_to_two_tables_may_list_a_kind_for_one() {
    let pattern = r#"{"$or": [{"eventName": ["INSERT"]}, {"eventName": ["REMOVE"], "dynamodb.OldImage.id.S": ["a"]}]}"#;
    let scene = Scene::new(1);
    scene.table.report_view_type("NEW_IMAGE");
    scene.put("a");
    scene.service.enable("refunds", 1);
    let run = async |other: &str| {
        let noted = scene.clone();
        let handler = move |batch: Batch| {
            noted.note(&batch);
            std::future::ready(())
        };
        let refunds = Subscription::new("dynamodb:refunds").filter(other.parse().unwrap());
        let broker = scene.broker(refunds, handler.clone()).subscribe(filtering(pattern), handler);
        broker.run(until_caught_up()).await
    };
    let error = run(ON_IMAGE).await.unwrap_err();
    assert!(error.to_string().contains("every REMOVE would be dropped"), "{error}");
    run(pattern).await.unwrap();
    assert_eq!(scene.handled(), "a");
}
