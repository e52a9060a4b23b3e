//! All integration tests, in one binary.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on ends")]

mod acked_batches;
mod acls;
mod advice;
mod alter_topics;
mod application;
mod bootstrap_port;
mod browser_page;
#[cfg(feature = "planted-bugs")]
mod bug_effects;
mod cli_snapshots;
mod client_links;
mod compaction;
mod consume;
#[cfg(target_os = "linux")]
mod containers;
mod crash_test;
mod cuts;
mod daily_commands;
mod damage;
mod delete_records;
mod disk;
mod elect_leaders;
mod engines;
mod environments;
mod failover;
mod faults;
mod group;
mod hostile;
mod identity;
mod imports;
mod injected_errors;
mod leader_epochs;
mod lifecycle;
mod limits;
mod links;
mod listeners;
mod metadata_purge;
mod metrics;
mod offsets;
mod options;
mod panics;
mod partition;
#[cfg(feature = "planted-bugs")]
mod planted_bugs;
mod power;
mod preconditions;
mod produce;
mod production;
mod project;
mod reaction;
mod ready;
mod reassignment;
mod recovery;
mod replaced_leader;
mod replicas;
mod restart;
mod scenario;
mod search;
mod search_errors;
mod search_model;
mod services;
mod settings;
mod setup;
mod stale_metadata;
mod stall;
mod support;
mod transactions;
mod verdict_file;
mod waiting_clients;
