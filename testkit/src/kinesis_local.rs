//! The npm package kinesis-local, run as a Node process.
//!
//! Unlike the in-process stand-in it names `ChildShards`, reports lag, limits pages and supports
//! `ShardFilter`, but it is slow. `make node` installs it into `.venv`.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tokio::process::Child;
use tokio::time::{Instant, timeout_at};

use crate::kinesis::Kinesis;
use crate::moto::require_ignored_test;
use crate::output::Output;
use crate::wait::PATIENCE;
use crate::{child, client};

/// The variable that names another folder containing `package/main.js`.
const FOLDER: &str = "KINESIS_LOCAL";
/// Start attempts: a port that was free a moment ago may be in use.
const TRIES: u32 = 3;

/// A kinesis-local process that starts empty, and is killed when dropped.
#[derive(Debug)]
pub struct KinesisLocal {
    /// The service.
    pub kinesis: Kinesis,
    _process: Child,
}

impl KinesisLocal {
    /// Starts the process.
    ///
    /// # Panics
    /// If it is not installed or does not start, or the calling test is not marked `#[ignore]`.
    pub async fn start() -> Self {
        require_ignored_test("kinesis-local (Node)");
        let folder = folder();
        let mut printed = String::new();
        for _ in 0..TRIES {
            let [plain, tls] = [(); 2].map(|()| free_port());
            let (mut process, output) = spawn(&folder, plain, tls);
            let kinesis = Kinesis::at(&format!("http://{}:{plain}", Ipv4Addr::LOCALHOST));
            if is_up(&mut process, &kinesis).await {
                return Self { kinesis, _process: process };
            }
            printed = output.all();
        }
        panic!("kinesis-local did not start: {printed}");
    }
}

/// The installation folder.
fn folder() -> PathBuf {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../.venv/kinesis-local");
    let folder = std::env::var_os(FOLDER).map_or_else(default, PathBuf::from);
    assert!(
        main(&folder).exists(),
        "this test needs kinesis-local, which is not in {}: run `make node` (make test-all does), or set \
         {FOLDER} to a folder with `package/main.js` in it",
        folder.display()
    );
    folder
}

fn main(folder: &Path) -> PathBuf {
    folder.join("package/main.js")
}

fn free_port() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    listener.local_addr().expect("a bound socket has an address").port()
}

fn spawn(folder: &Path, plain: u16, tls: u16) -> (Child, Arc<Output>) {
    let mut command = child::async_command(child::NODE);
    command.arg(main(folder)).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.env("KINESIS_MOCK_PLAIN_PORT", plain.to_string());
    command.env("KINESIS_MOCK_TLS_PORT", tls.to_string());
    command.env("KINESIS_MOCK_CERT_PATH", folder.join("package/server.json"));
    command.env("AWS_ACCOUNT_ID", client::ACCOUNT).env("AWS_REGION", client::REGION);
    command.env("SHARD_LIMIT", "500").env("LOG_LEVEL", "ERROR");
    for change in ["CREATE_STREAM", "DELETE_STREAM", "SPLIT_SHARD", "MERGE_SHARDS"] {
        command.env(format!("{change}_DURATION"), "20ms");
    }
    let mut process = command.spawn().expect("`make node` has linked Node");
    let output = Arc::new(Output::default());
    Output::read(&output, process.stdout.take().expect("it is piped"), false);
    Output::read(&output, process.stderr.take().expect("it is piped"), true);
    (process, output)
}

/// Waits until the service answers. Returns false if the process exits or the wait times out.
async fn is_up(process: &mut Child, kinesis: &Kinesis) -> bool {
    let until = Instant::now() + PATIENCE;
    while Instant::now() < until && process.try_wait().is_ok_and(|ended| ended.is_none()) {
        if let Ok(Ok(_)) = timeout_at(until, kinesis.client().list_streams().send()).await {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    false
}
