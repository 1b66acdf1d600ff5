//! Diagnoses of real runs.
