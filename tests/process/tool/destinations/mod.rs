//! Given-up records are neither abandoned nor doubled if a destination changes, is shared, or is exported.
