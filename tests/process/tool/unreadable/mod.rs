//! Records that a filter cannot read, or would drop by mistake.
