//! When a run refuses a changed namespace, and when it must read on.
