//! The files that the demo writes.

use std::fs::{self, File, TryLockError};
use std::path::Path;

use crate::Result;

/// The variables with which the functions and the tool reach the stand-ins.
pub const ENV: &str = "env";
/// The functions' log.
pub const LOG: &str = "function.log";
/// The handler's output.
pub const RECORDS: &str = "records.jsonl";

pub struct Files {
    /// Open for appending.
    pub log: File,
    /// Open for reading.
    pub records: File,
}

impl Files {
    /// Replaces the files of an earlier demo in `directory`, and nothing else there.
    pub fn create(directory: &Path, env: &[(String, String)]) -> Result<Self> {
        fs::create_dir_all(directory)?;
        let log = File::options().create(true).append(true).open(directory.join(LOG))?;
        // Two demos would count each other's records.
        if let Err(TryLockError::WouldBlock) = log.try_lock() {
            return Err("another demo is using it".into());
        }
        log.set_len(0)?;
        let env: String = env.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        fs::write(directory.join(ENV), env)?;
        fs::write(directory.join(RECORDS), "")?;
        Ok(Self { log, records: File::open(directory.join(RECORDS))? })
    }
}

/// The last warnings and errors of a log, each after a line break.
pub fn last_warnings(log: &Path) -> Result<String> {
    let log = fs::read_to_string(log)?;
    let is_warning =
        |line: &&str| ["\"WARN\"", "\"ERROR\"", "panicked"].iter().any(|word| line.contains(word));
    let lines: Vec<_> = log.lines().rev().filter(is_warning).take(15).collect();
    Ok(lines.iter().rev().map(|line| format!("\n{line:.400}")).collect())
}
