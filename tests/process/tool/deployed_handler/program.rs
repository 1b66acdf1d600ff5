//! The deployed reader. It is this test binary, which then runs only the test below.
//!
//! Its handler gets changes such as `{"key": "a", "value": 1}`. With transactions it returns their writes to the table
//! [`DATA`]. Otherwise it appends them to the file [`LEDGER`].

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem, Update};
use leasehold::{Batch, Error, HandlerError, Record, Writes, each_with};
use leasehold_testkit::function::{Builder, Function};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::assert_has;
use super::stack::Stack;
use crate::processes::millis;
use crate::tool::fixture::scripted;

/// The variable that names the handler's folder. Only the function has it, and not the operator's shell.
pub(super) const FOLDER: &str = "HANDLERS_FOLDER";

pub(super) const DATA: &str = "data";
pub(super) const LEDGER: &str = "ledger";

/// The file whose creation lets the work of a call that hangs go on.
pub(super) const THAW: &str = "thaw";

/// Stands for every key in [`fault_file`].
pub(super) const ALL_KEYS: &str = "all";

/// Stands for the reader's start in [`fault_file`]. Any fault makes that fail.
pub(super) const START: &str = "start";

/// What the handler does before it writes a change.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) enum Fault {
    Fails,
    /// Fails with an error that exceeds Lambda's limit for a reply.
    FailsAtLength,
    Panics,
    Rejects,
    IsThrottledOnce,
    IsUnavailableOnce,
    SleepsMs(u64),
    /// Blocks its thread until [`THAW`] exists.
    Blocks,
    /// Leaves the write to a task that waits for [`THAW`], and waits for that task.
    Spawns,
}

/// The file that holds the [`Fault`] for the changes of `key`.
pub(super) fn fault_file(folder: &Path, key: &str) -> PathBuf {
    folder.join(format!("fault-{key}"))
}

#[derive(Deserialize)]
struct Change {
    key: String,
    value: u64,
}

impl Change {
    /// A table's change stands for the value 1 of its item's `id`.
    fn from_record(record: &Record) -> serde_json::Result<Self> {
        let json: Value = serde_json::from_slice(&record.data)?;
        match json["dynamodb"]["Keys"]["id"]["S"].as_str() {
            Some(id) => Ok(Self { key: id.to_owned(), value: 1 }),
            None => serde_json::from_value(json),
        }
    }

    fn append_to_ledger(&self, folder: &Path) -> std::io::Result<()> {
        let mut ledger = File::options().create(true).append(true).open(folder.join(LEDGER))?;
        ledger.write_all(format!("{}={}\n", self.key, self.value).as_bytes())
    }

    fn to_writes(&self) -> Writes {
        let update = Update::builder()
            .table_name(DATA)
            .key("id", AttributeValue::S(self.key.clone()))
            .update_expression("SET newest = :value ADD changes :one")
            .expression_attribute_values(":value", AttributeValue::N(self.value.to_string()))
            .expression_attribute_values(":one", AttributeValue::N("1".into()));
        let mut writes = Writes::new();
        writes.push(TransactWriteItem::builder().update(update.build().unwrap()).build());
        writes
    }
}

/// Reads the record's change, and acts on the fault of its key.
async fn prepare(folder: &Path, record: &Record) -> Result<Change, HandlerError> {
    let change = Change::from_record(record)?;
    let files = [&change.key, ALL_KEYS].map(|key| fault_file(folder, key));
    let Some(file) = files.iter().find(|file| file.exists()) else { return Ok(change) };
    let thaw = folder.join(THAW);
    match serde_json::from_slice(&std::fs::read(file)?)? {
        Fault::Fails => return Err(HandlerError::new("the database refused the connection")),
        Fault::FailsAtLength => return Err(HandlerError::new("x".repeat(7 << 20))),
        Fault::Panics => panic!("a bug"),
        Fault::Rejects => return Err(HandlerError::invalid("an unknown product")),
        Fault::IsThrottledOnce => {
            std::fs::remove_file(file)?;
            return Err(HandlerError::throttled("too many writes"));
        }
        Fault::IsUnavailableOnce => {
            std::fs::remove_file(file)?;
            return Err(HandlerError::unavailable("no connection"));
        }
        Fault::SleepsMs(time) => tokio::time::sleep(millis(time)).await,
        Fault::Blocks => {
            while !thaw.exists() {
                std::thread::sleep(millis(10));
            }
        }
        Fault::Spawns => {
            let folder = folder.to_owned();
            let writing = tokio::spawn(async move {
                while !thaw.exists() {
                    tokio::time::sleep(millis(10)).await;
                }
                change.append_to_ledger(&folder)
            });
            writing.await??;
            return Err(HandlerError::new("the call was not cut off"));
        }
    }
    Ok(change)
}

async fn write(folder: PathBuf, _: Batch, record: Record) -> Result<(), HandlerError> {
    let change = prepare(&folder, &record).await?;
    Ok(change.append_to_ledger(&folder)?)
}

async fn return_writes(folder: PathBuf, _: Batch, record: Record) -> Result<Writes, HandlerError> {
    Ok(prepare(&folder, &record).await?.to_writes())
}

/// Serves invocations on several threads, as `#[tokio::main]` does.
fn serve(folder: PathBuf) -> ! {
    let serving = leasehold::lambda::serve(move |env| {
        let folder = folder.clone();
        async move {
            if fault_file(&folder, START).exists() {
                return Err(Error::other("cannot connect to the database"));
            }
            match std::env::var_os("LEASEHOLD_TRANSACTION_TABLES") {
                Some(_) => env.broker(each_with(folder, return_writes)),
                None => env.broker(each_with(folder, write)),
            }
        }
    });
    // With one worker, a handler that blocked a thread of this runtime would stop all timers.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.unwrap().block_on(serving).unwrap();
    std::process::exit(0)
}

/// The reader as a function. It still needs its variables.
pub(super) fn function() -> Builder {
    let test = "tool::deployed_handler::program::redrive_uses_the_functions_variables_and_alias";
    Function::builder(std::env::current_exe().unwrap()).args([test, "--exact", "--nocapture"])
}

#[test]
fn redrive_uses_the_functions_variables_and_alias() {
    if let Some(folder) = std::env::var_os(FOLDER) {
        serve(folder.into());
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let stack = Stack::start().await;
        stack.skip_into_file("a").await;
        let elsewhere = tempfile::tempdir().unwrap();

        let line = "--function reader:live redrive --from skipped.jsonl --apply";
        let mut command = stack.command(line);
        command.env(FOLDER, elsewhere.path());
        let printed = scripted(command, 0).await.stderr;
        assert_has(&printed, "to the handler in arn:aws:lambda:");

        assert_eq!(stack.ledger(), "a=1\n");
        assert_eq!(elsewhere.path().read_dir().unwrap().count(), 0);
        assert_eq!(stack.lambda.requests(), ["check", "batch"]);
        for call in stack.lambda.calls() {
            assert!(call.function.ends_with(":function:reader:live"), "{call:?}");
        }
    });
}
