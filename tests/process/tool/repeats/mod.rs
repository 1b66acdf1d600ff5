//! Repairs that would double or lose records.
