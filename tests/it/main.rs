//! All integration tests, in one binary.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on ends")]

mod advice;
mod alter_topics;
mod application;
#[cfg(feature = "planted-bugs")]
mod bugs;
mod client_links;
mod cluster;
mod compaction;
mod consume;
mod cuts;
mod damage;
mod delete_records;
mod disk;
mod elect_leaders;
mod engines;
mod environments;
mod failover;
mod fault_commands;
mod faults;
mod group;
mod hostile;
mod identity;
mod imports;
mod leader_epochs;
mod lifecycle;
mod load;
mod metrics;
mod offsets;
mod options;
mod partition;
mod power;
mod preconditions;
mod produce;
mod readme;
mod ready;
mod reassignment;
mod recovery;
mod replaced_leader;
mod replicas;
mod restart;
mod scenario;
mod search;
mod search_disk;
mod stale_metadata;
#[cfg(feature = "planted-bugs")]
mod table;
mod tell;
mod terms;
mod transactions;
mod user;
mod verify;
mod wait;
mod waiting_clients;
mod words;
