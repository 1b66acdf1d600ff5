//! Redrives and backfills that invoke a reader whose handler is compiled in.
