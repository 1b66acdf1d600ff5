//! How Lambda allots CPU. Both the library and the function's `main` include this module.

/// Lambda gives a function one vCPU for this much memory, in MB.
pub(crate) const MB_PER_VCPU: u32 = 1_769;
