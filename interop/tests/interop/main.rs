//! Leasehold's function and a service on `ruststream-kinesis` share one lease table and one stream.
//!
//! Both are real processes (`SHARD_PROCESSOR` names the function's binary; `make interop` builds it and sets that),
//! and the services are mocks on loopback. Both sides log their records to one file, which is checked at the end.
//!
//! | module | |
//! |---|---|
//! | `turns` | each side takes over five times, and then returns, is terminated or is killed |
//! | `together` | both work at the same time; each leaves the other's leases alone |
//! | `shard_end` | a shard is split: one side ends the parent, the other goes on with the children |
//! | `released` | the peer takes a row that the function has released with its expiry |
//! | `scene` | the fixture: the mock services, both processes, and their output |
//! | `rows` | watches the lease table: both sides must always be able to acquire every row |

mod released;
mod rows;
mod scene;
mod shard_end;
mod together;
mod turns;
