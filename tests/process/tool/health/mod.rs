//! What `status` reports as a problem, and what it does not.
