//! When `check` fails.
