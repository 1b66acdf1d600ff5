//! A file that is redriven again without transactions, and the note `FILE.redriven` (§risks-need-consent).

mod exports;

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::Record;
use leasehold::destination::{FailedBatch, Fit};
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;

use super::redrive::failed;
use super::*;

const APPLY: &str = "redrive --from skipped --apply";
const WARNING: &str = "would get records TWICE";
const EDITOR_OPENS: &str = "Waiting for the editor";

#[derive(Default)]
struct Handler {
    applied: Vec<u64>,
    /// The number at which a call stops.
    fails_at: Option<u64>,
}

impl Handler {
    fn call(&mut self, event: &Value) -> Reply {
        for record in event["Records"].as_array().unwrap() {
            let data = STANDARD.decode(record["kinesis"]["data"].as_str().unwrap()).unwrap();
            let number = String::from_utf8(data).unwrap().parse().unwrap();
            if self.fails_at == Some(number) {
                return Reply::failed_items(&[record["kinesis"]["sequenceNumber"]
                    .as_str()
                    .unwrap()]);
            }
            self.applied.push(number);
        }
        Reply::ok(if event["transactional"] == true {
            json!({ "TransactItems": [] })
        } else {
            json!({})
        })
    }
}

/// A folder whose file `skipped` has the batches `[1, 2]` and `[3, 4]` of two shards. The editor changes 1 to 10.
struct Desk {
    world: World,
    tool: Tool,
    handler: Arc<Mutex<Handler>>,
    folder: tempfile::TempDir,
    _target: Target,
}

impl Desk {
    async fn start() -> Self {
        let world = world(2).await;
        let folder = tempfile::tempdir().unwrap();
        let handler = Arc::<Mutex<Handler>>::default();
        let called = handler.clone();
        let target = Target::start(move |event| called.lock().unwrap().call(&event)).await;
        let tool = Tool::of(&world)
            .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
            .with("LEASEHOLD_HANDLER", "lambda:worker")
            .with("PATH", "/usr/bin:/bin")
            .with("TMPDIR", folder.path().display())
            .with("VISUAL", "sed -i.old -e 's/: 1$/: 10/'");
        let desk = Self { world, tool, handler, folder, _target: target };
        desk.save(&[(0, [1, 2]), (1, [3, 4])]);
        desk
    }

    /// Replaces the file `skipped` by these shards' batches.
    fn save(&self, batches: &[(u32, [u64; 2])]) {
        let line = |(shard, numbers): &(u32, [u64; 2])| {
            let batch = failed(&self.world, *shard, numbers);
            let with_payload = |record: &Record| Record {
                data: record.sequence.to_string().into(),
                ..record.clone()
            };
            let batch =
                FailedBatch { records: batch.records.iter().map(with_payload).collect(), ..batch };
            batch.documents(Fit::within(200_000)).next().unwrap().unwrap().json + "\n"
        };
        std::fs::write(self.path("skipped"), String::from_iter(batches.iter().map(line))).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// The names of the files that the tool has saved with this `prefix`, without their notes.
    fn saved(&self, prefix: &str) -> Vec<String> {
        let entries = self.folder.path().read_dir().unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names
            .filter(|name| {
                name.starts_with(prefix) && name.contains(".jsonl") && !name.contains(".redriven")
            })
            .collect()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.tool.command(line);
        command.current_dir(&self.folder);
        command
    }

    /// Asserts that a script's command exits with `code`, and returns its standard error.
    async fn run(&self, line: &str, code: i32) -> String {
        let output = wait::output(self.command(line)).await;
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}\n{printed}");
        printed
    }

    /// Asserts that a script is refused before it delivers or edits anything, and returns its standard error.
    async fn refuses(&self, line: &str) -> String {
        let before = self.applied();
        let printed = self.run(line, 5).await;
        assert!(printed.contains(WARNING) && !printed.contains(EDITOR_OPENS), "{line}\n{printed}");
        assert_eq!(self.applied(), before, "{line}");
        printed
    }

    fn fail_at(&self, number: Option<u64>) {
        self.handler.lock().unwrap().fails_at = number;
    }

    fn applied(&self) -> Vec<u64> {
        self.handler.lock().unwrap().applied.clone()
    }
}

#[tokio::test]
async fn second_redrive_asks_under_any_name() {
    let desk = Desk::start().await;
    let original = desk.read("skipped");
    desk.run(APPLY, 0).await;
    let printed = desk.refuses(APPLY).await;
    assert!(printed.contains("2 batches of this file (lines 1, 2)"), "{printed}");
    assert!(desk.run("redrive --from skipped", 0).await.contains(WARNING));

    symlink(desk.path("skipped"), desk.path("link")).unwrap();
    desk.refuses("redrive --from link --apply").await;
    desk.refuses(&format!("{APPLY} --handler lambda:worker:live")).await;
    let declined = terminal::run(desk.command(APPLY), terminal::decline).await;
    assert_eq!((declined.code, declined.questions()), (Some(5), vec!["Redrive anyway?"]));
    assert_eq!(desk.applied(), [1, 2, 3, 4]);

    assert!(desk.run(&format!("{APPLY} --yes"), 0).await.contains(WARNING));
    assert_eq!(desk.applied(), [1, 2, 3, 4, 1, 2, 3, 4]);
    assert_eq!(desk.read("skipped"), original);
}

#[tokio::test]
async fn edit_notes_both_files_and_asks_before_the_editor_opens() {
    let desk = Desk::start().await;
    desk.run(&format!("{APPLY} --edit"), 0).await;
    let edited = desk.saved("edited-");
    for file in ["skipped", &edited[0]] {
        for options in ["--apply", "--edit --apply"] {
            desk.refuses(&format!("redrive --from {file} {options}")).await;
        }
    }
    assert_eq!((desk.applied(), desk.saved("edited-")), (vec![10, 2, 3, 4], edited));
}

#[tokio::test]
async fn edited_file_of_a_dry_run_inherits_the_note() {
    let desk = Desk::start().await;
    desk.run(&format!("{APPLY} --shard 0"), 0).await;
    assert!(desk.run("redrive --from skipped --edit", 0).await.contains(WARNING));

    let apply = format!("redrive --from {} --apply", desk.saved("edited-")[0]);
    assert!(desk.refuses(&apply).await.contains("(line 1)"));
    desk.run(&format!("{apply} --skip 1"), 0).await;
    assert_eq!(desk.applied(), [1, 2, 3, 4]);
}

#[tokio::test]
async fn edit_without_a_target_asks_for_the_noted_one() {
    let mut desk = Desk::start().await;
    desk.tool.0.retain(|(name, _)| name != "LEASEHOLD_HANDLER");
    let program = "-- tee -a events";
    desk.run(&format!("{APPLY} {program}"), 0).await;
    let printed = desk.run("redrive --from skipped --edit", 5).await;
    assert!(printed.contains("with that --handler or program"), "{printed}");

    desk.run(&format!("redrive --from skipped --edit {program}"), 0).await;
    desk.refuses(&format!("redrive --from {} --apply {program}", desk.saved("edited-")[0])).await;
    assert_eq!(desk.read("events").lines().count(), 2);
}

#[tokio::test]
async fn edit_of_a_selection_notes_only_its_lines() {
    let desk = Desk::start().await;
    desk.save(&[(1, [3, 4]), (0, [1, 2])]);
    desk.run(&format!("{APPLY} --edit --shard 0"), 0).await;
    assert!(desk.refuses(APPLY).await.contains("1 batch of this file (line 2)"));

    desk.run(&format!("{APPLY} --skip 2"), 0).await;
    assert_eq!(desk.applied(), [10, 2, 3, 4]);
}

#[tokio::test]
async fn after_a_failure_only_applied_records_ask() {
    let desk = Desk::start().await;
    desk.fail_at(Some(1));
    desk.run(APPLY, 1).await;
    assert!(!desk.path("skipped.redriven").exists());

    desk.fail_at(Some(2));
    desk.run(APPLY, 1).await;
    desk.fail_at(None);
    let printed = desk.refuses(APPLY).await;
    assert!(
        printed.contains("(line 1)") && printed.contains("the file that it saved"),
        "{printed}"
    );

    desk.run(&format!("redrive --from {} --apply", desk.saved("kept-")[0]), 0).await;
    assert_eq!(desk.applied(), [1, 2, 3, 4]);
}

#[tokio::test]
async fn other_targets_and_other_batches_ask_nothing() {
    let desk = Desk::start().await;
    let trials = ["-- tee -a first-secret", "-- tee -a second-secret", "--handler jsonl:copy"];
    for target in trials {
        desk.run(&format!("{APPLY} {target}"), 0).await;
    }
    desk.run(&format!("{APPLY} --shard 0"), 0).await;
    desk.run(&format!("{APPLY} --shard 1"), 0).await;
    desk.refuses(&format!("{APPLY} {}", trials[0])).await;
    desk.refuses(&format!("{APPLY} --handler jsonl:./copy")).await;
    assert_eq!(desk.read("first-secret").lines().count(), 2);

    desk.save(&[(0, [5, 6])]);
    desk.run(APPLY, 0).await;
    assert_eq!(desk.applied(), [1, 2, 3, 4, 5, 6]);

    assert!(!desk.read("skipped.redriven").contains("secret"));
    let mode = desk.path("skipped.redriven").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0);
}

#[tokio::test]
async fn transactions_need_no_note() {
    let mut desk = Desk::start().await;
    desk.tool = desk.tool.with("LEASEHOLD_TRANSACTION_TABLES", "totals");
    // The batches have no receipts, which is a risk of its own.
    let line = format!("{APPLY} --unconfirmed apply");
    desk.run(&line, 0).await;
    assert!(!desk.run(&line, 0).await.contains(WARNING));
    assert_eq!(desk.applied(), [1, 2, 3, 4]);
    assert!(!desk.path("skipped.redriven").exists());
}

#[tokio::test]
async fn unwritable_note_warns_and_unreadable_one_asks() {
    let desk = Desk::start().await;
    // Unlike a folder's mode, this stops root too.
    symlink("missing/note", desk.path("skipped.redriven")).unwrap();
    let printed = desk.run(APPLY, 0).await;
    assert_eq!(printed.matches("TWICE without asking").count(), 1, "{printed}");

    std::fs::create_dir_all(desk.path("missing/note")).unwrap();
    assert!(desk.run(APPLY, 5).await.contains("cannot read"));
    assert_eq!(desk.applied(), [1, 2, 3, 4]);
}
