//! The real function and the tool after a change of the namespace.
