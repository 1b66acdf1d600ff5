//! A stream's row disappears between two runs.
