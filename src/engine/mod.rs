//! The private engine: everything between a [`Broker`](crate::Broker)'s run and the handler.

pub(crate) mod budget;
pub(crate) mod capacity;
pub(crate) mod context;
pub(crate) mod coordinator;
pub(crate) mod processor;
pub(crate) mod reader;
pub(crate) mod renewal;
pub(crate) mod suspects;
mod visits;
pub(crate) mod worker;
