//! A file of one reader that is redriven to another reader's handler, which is `worker` (§redrive-own-records).

use super::mappings::{EDITOR_OPENS, FUNCTION, answer};
use super::*;

const WARNING: &str = "the second gets them TWICE";

async fn failure_in(function: Option<&str>) -> Incident {
    let incident = Incident::start(1).await;
    let function = function.map(|name| format!("{FUNCTION}:{name}").into());
    incident.store(&FailedBatch { function, ..incident.batch(0, &[1], &[]) });
    incident
}

#[tokio::test]
async fn warning_names_both_handlers() {
    let incident = failure_in(Some("billing:live")).await;
    incident.run(&format!("leasehold redrive {QUEUE} --export exported"), 0).await;
    for options in [FILE, "--from exported", "--from exported --apply --yes"] {
        incident.run(&format!("leasehold redrive {options}"), 0).await;
        let printed = incident.printed();
        let both = format!("failed in {FUNCTION}:billing:live, but would go to lambda:worker");
        assert!(printed.contains(&both) && printed.contains(WARNING), "{printed}");
    }
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn warning_comes_once_before_the_editor_opens() {
    let incident = failure_in(Some("billing")).await.editing_with("s/: 1$/: 10/");
    incident.run(&format!("leasehold redrive {FILE} --edit --apply --yes"), 0).await;
    let printed = incident.printed();
    let (before, after) = printed.split_once(EDITOR_OPENS).unwrap();
    assert!(before.contains(WARNING) && !after.contains(WARNING), "{printed}");
}

#[tokio::test]
async fn chosen_or_equal_handler_gives_no_warning() {
    for (function, options) in [
        (Some("worker:live"), "--from skipped --apply"),
        (None, "--from skipped --apply"),
        (Some("billing"), "--from skipped --apply --handler lambda:worker"),
        (Some("billing"), "--from skipped --apply -- cat"),
        (Some("billing"), "--from skipped --export copy"),
        (Some("billing"), "--apply"),
    ] {
        let incident = failure_in(function).await;
        incident.run(&format!("leasehold redrive {options}"), 0).await;
        assert!(!incident.printed().contains(WARNING), "{options}: {}", incident.printed());
    }
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn terminal_asks_before_another_handler_gets_a_file() {
    let incident = failure_in(Some("billing")).await;
    let file = incident.folder.path().join("skipped");
    let line = format!("leasehold redrive --from {} --apply", file.display());
    assert_eq!(answer(&incident, &line, "n\n", async {}).await, Some(5));
    assert_ne!(answer(&incident, &line, "\x03", async {}).await, Some(0));
    assert!(incident.applied().await.is_empty());

    assert_eq!(answer(&incident, &line, "y\n", async {}).await, Some(0));
    assert_eq!(incident.applied().await, [1]);
}
