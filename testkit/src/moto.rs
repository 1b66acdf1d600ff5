//! SQS, SNS and S3, served by moto in a separate process.
//!
//! `tools/bootstrap` installs it into the checkout's `.venv`. It is not used for DynamoDB, because
//! its conditional updates are not atomic.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{OnceLock, mpsc};

use crate::child;
use crate::wait::PATIENCE;

/// The account id of moto's resources.
pub const ACCOUNT: &str = "123456789012";

/// Serves on a free port, prints its URL, and exits when its standard input closes.
const SERVE: &str = r#"
import logging, sys
logging.getLogger("werkzeug").setLevel(logging.ERROR)
from moto.server import ThreadedMotoServer
server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
server.start()
print("http://%s:%d" % server.get_host_and_port(), flush=True)
sys.stdin.read()
"#;

/// A server that starts empty, and is killed when dropped.
#[derive(Debug)]
pub struct Moto {
    url: String,
    process: Child,
}

impl Moto {
    /// This process's shared server. The first use starts it, which takes some seconds.
    ///
    /// # Panics
    /// As [`start`](Self::start) does.
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Moto> = OnceLock::new();
        SHARED.get_or_init(Self::start)
    }

    /// Starts a server.
    ///
    /// # Panics
    /// If moto cannot be started, or the calling test is not marked `#[ignore]`.
    pub fn start() -> Self {
        require_ignored_test("moto (Python)");
        let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.venv/bin/python");
        assert!(
            python.exists(),
            "this test needs moto, which stands in for SQS, SNS and S3 and is not installed here: run \
             `tools/bootstrap` (or `make tools`), once"
        );
        let mut process = child::command(&python)
            .args(["-c", SERVE])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {}: {error}", python.display()));
        let output = process.stdout.take().expect("its output is a pipe");
        let (sender, first_line) = mpsc::channel();
        std::thread::spawn(move || sender.send(BufReader::new(output).lines().next()));
        let url = first_line.recv_timeout(PATIENCE).ok().flatten().and_then(Result::ok);
        // Construct it before the assertion, so that a panic kills the process.
        let moto = Self { url: url.unwrap_or_default(), process };
        assert!(
            moto.url.starts_with("http://"),
            "moto did not start within {PATIENCE:?} (see above): run `tools/bootstrap` to install it again"
        );
        moto
    }

    /// `http://127.0.0.1:port`.
    pub fn url(&self) -> &str {
        &self.url
    }
}

/// Keeps plain `cargo test` independent of Python and Node: a test that uses `tool` without being marked `#[ignore]`
/// fails everywhere, not only where the tool is missing.
pub(crate) fn require_ignored_test(tool: &str) {
    assert!(
        std::env::args().any(|argument| argument == "--ignored" || argument == "--include-ignored"),
        "plain `cargo test` must pass with Rust alone: mark this test \
         #[ignore = \"needs {tool}: make test-all\"], and run it with `-- --include-ignored`"
    );
}

impl Drop for Moto {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
