//! The function's side of a trial: its process, limits, environment and log.

pub mod cpu_quota;
pub mod environment;
pub mod invocation;
pub mod logs;
pub mod process;
