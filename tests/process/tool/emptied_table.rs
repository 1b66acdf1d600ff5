//! The real function and the tool when a stream's row disappears between two runs.
