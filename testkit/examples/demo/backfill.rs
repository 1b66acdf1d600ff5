//! `leasehold backfill` as the demo of a table runs it. This binary is also the tool, and the handler that it starts.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use leasehold_testkit::client;
use leasehold_testkit::local::TABLE;
use tokio::process::{Child, Command};

use crate::Result;
use crate::repair::TOOL_VARIABLE;

/// The argument with which the tool starts this binary as the handler.
pub const AS_HANDLER: &str = "orders-handler";

/// The default margin of a minute would only make the demo longer. The rate and the batches are small, so that there is
/// time to kill the scan and the delivery.
pub const MARGIN_SECONDS: u64 = 2;
const READ_UNITS: &str = "5";
const BATCH_SIZE: &str = "10";

pub struct Backfill {
    process: Child,
    log: PathBuf,
}

impl Backfill {
    /// `variables` are the reader's. The log and the spool go to the directory `out`.
    pub fn start(variables: &[(&str, String)], out: &Path) -> Result<Self> {
        let this = std::env::current_exe()?;
        let log = out.join("backfill.log");
        let file = File::create(&log)?;
        let mut command = Command::new(&this);
        command.env_clear().envs(client::env()).envs(variables.iter().cloned());
        command.envs([
            (TOOL_VARIABLE, "1"),
            ("LEASEHOLD_TABLE", TABLE),
            ("LEASEHOLD_BATCH_SIZE", BATCH_SIZE),
        ]);
        command.args(["backfill", "--apply", "--read-units", READ_UNITS, "--spool"]).arg(out);
        command
            .arg(format!("--margin={MARGIN_SECONDS}"))
            .args(["--runtime", "--"])
            .arg(this)
            .arg(AS_HANDLER);
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).kill_on_drop(true);
        Ok(Self { process: command.spawn()?, log })
    }

    /// The first line that it has printed with this beginning.
    ///
    /// # Errors
    /// If it has ended without one.
    pub fn said(&mut self, beginning: &str) -> Result<Option<String>> {
        let has_ended = self.process.try_wait()?.is_some();
        let log = fs::read_to_string(&self.log)?;
        match log.lines().find(|line| line.starts_with(beginning)) {
            None if has_ended => Err(format!("the backfill has ended early:\n{log}").into()),
            line => Ok(line.map(str::to_owned)),
        }
    }

    pub async fn kill(mut self) -> Result {
        Ok(self.process.kill().await?)
    }
}
