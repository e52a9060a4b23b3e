//! What the tests share. A `User` runs commands in a home directory of its own, and a `Cluster` is three nodes that
//! such a user has started.

pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod load;
pub(crate) mod output;
pub(crate) mod terms;
pub(crate) mod user;
pub(crate) mod verdict;
pub(crate) mod wait;
