//! A Rust reader whose handler writes by itself, to the file that its variable `LEDGER` names. The program is this test
//! binary, which then runs only the test that started it.

use std::fs::File;
use std::io::Write;

use leasehold::{HandlerError, Record, each};
use leasehold_testkit::function::{Builder, Function};

use super::*;

/// The file to which the handler writes without `LEDGER`.
pub(super) const DEFAULT_LEDGER: &str = "default-ledger";

const IS_THE_PROGRAM: &str = "IS_THE_PROGRAM";

async fn append(record: Record) -> Result<(), HandlerError> {
    if std::env::var_os("REJECT").is_some() {
        return Err(HandlerError::invalid("unknown product"));
    }
    let path = std::env::var_os("LEDGER").unwrap_or(DEFAULT_LEDGER.into());
    let mut ledger = File::options().create(true).append(true).open(path)?;
    Ok(ledger.write_all(&[&record.data[..], b"\n"].concat())?)
}

/// A test that starts the program calls this first. It never returns in the program.
pub(super) async fn serve_if_program() {
    if std::env::var_os(IS_THE_PROGRAM).is_some() {
        leasehold::lambda::run(each(append)).await.unwrap();
        std::process::exit(0);
    }
}

fn arguments() -> [String; 4] {
    let test = std::thread::current().name().unwrap().to_owned();
    [test, "--exact".into(), "--include-ignored".into(), "--nocapture".into()]
}

/// The program as a deployed function, whose runs end when they have caught up.
pub(super) fn function(laptop: &Laptop) -> Builder {
    let program = Function::builder(std::env::current_exe().unwrap()).args(arguments());
    program.envs(laptop.env.clone()).envs([
        (IS_THE_PROGRAM, "1"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
    ])
}

/// The tool's command `line`, followed by `--runtime` and the program.
pub(super) fn command(laptop: &Laptop, line: &str) -> Command {
    let mut command = laptop.tool(line);
    command.env(IS_THE_PROGRAM, "1").args(["--runtime", "--"]);
    command.arg(std::env::current_exe().unwrap()).args(arguments());
    command
}
