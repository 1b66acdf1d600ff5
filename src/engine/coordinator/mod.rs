//! Who reads what: the shards of a stream, shared among runs through their rows.
//!
//! ```text
//!        coordinator ── looks at the rows, takes leases, starts a worker for each; after a pause it begins
//!             │          anew, if the run goes on with other streams (company)
//!           plan ────── who takes and claims what, when to look again (pure)
//!             │
//!        knowledge ──── what is known of each shard: its row, its lineage, what this run did with it
//!        listing, lineage: when to list, and which shards may be read (pure)
//!        opening, pause: whether the stream is the one that the rows speak of, and may be read
//!        trouble: what keeps it from being read, told as it happens; account: what the run comes to
//! ```

mod account;
mod company;
mod coordinator;
mod knowledge;
pub(crate) mod lineage;
mod listing;
pub(crate) mod opening;
mod pause;
mod plan;
mod take;
mod trouble;

pub(crate) use account::StreamReport;
pub(crate) use company::{Membership, SiblingStreams};
pub(crate) use coordinator::Coordinator;
