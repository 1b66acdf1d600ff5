//! The real binary, with both services on loopback.

mod cargo_lambda;
mod clocks;
#[cfg(feature = "cli")]
mod command_line;
mod credential_renewal;
mod credentials;
mod deleted_rows;
mod examples;
mod fan_out;
mod first_use;
mod function;
mod haproxy;
mod history;
mod invalid_rows;
mod invoke;
mod left_calls;
mod login;
mod logs;
mod mfa;
mod not_found;
mod order;
mod otel;
mod poison;
mod profiles;
mod reading;
mod replies;
mod run;
mod signals;
mod sso;
mod stream_role;
mod take_over;
mod thaw;
#[cfg(feature = "cli")]
mod timeline;
mod tool;
mod transactions;
mod tumbling;
mod upgrade;
mod wire;

#[path = "../support/moto_destinations.rs"]
#[allow(dead_code, reason = "each test binary uses its own part")]
mod moto_destinations;
#[path = "../support/processes.rs"]
mod processes;
#[path = "../support/mod.rs"]
mod support;
