//! The redrive's guard against old values, and `redrive --replay`.
