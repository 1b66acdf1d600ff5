//! An earlier release works on a table that has a function's row.
