//! The node process: one broker with its Raft groups, its storage and its HTTP endpoints.
//!
//! This crate may use `client`, `ports` and the crates below them. Apart from [`run`], its exports are for `search`.
//!
//! [`run`] is the only entry point, called by `chronik-dev node --spec FILE`. A node reports to its
//! parent with lines on stdout ([`chronik_model::NodeReport`]), serves Kafka's protocol and HTTP,
//! and exchanges messages with the other nodes (`link`). It never spawns a process and never reads
//! the environment.

mod broker;
mod cluster;
mod consumer_groups;
mod coordinator;
mod error;
mod http;
mod identity;
mod leadership;
mod link;
mod logging;
mod metadata;
mod partition;
mod planted_bugs;
mod raft;
mod report;
mod requests;
mod retry;
mod search;
mod shutdown;
mod start;
mod storage;
mod transactions;

use std::time::{SystemTime, UNIX_EPOCH};

use chronik_model::{NodeExit, NodeReport, NodeSpec};

pub use self::cluster::Cluster;
use self::error::FatalError;
pub use self::http::StatusSources;
pub use self::link::{Channel, LinkError, PeerError, PeerMethod, decode, encode};
pub use self::metadata::{MetadataImage, TopicImage};
pub use self::partition::{
    AbortedTransaction, AbortedTransactions, BatchKey, Marker, Partition, ProducerTable,
    ServingRole,
};
pub use self::planted_bugs::{loses_split, searchable_end_offset};
use self::report::report;
pub use self::retry::Retry;
pub use self::search::{SearchLag, SearchService, StartSearch};
#[cfg(fuzzing)]
pub use self::storage::fuzz::damage_and_recover;
pub use self::storage::{
    CompactedWriter, GroupLog, LogEntry, LogKind, LogPosition, Payload, SpaceLevel, Storage,
    StorageOptions,
};

/// Runs one node until it is asked to stop or hits a fatal error, and returns its exit status.
///
/// Call it on the main thread, before any other thread exists. It sets Linux's parent-death signal (`PDEATHSIG`), which
/// lasts only as long as the calling thread.
pub fn run(spec: &NodeSpec, start_search: StartSearch) -> NodeExit {
    if let Err(error) = shutdown::bind_to_parent(spec.parent_pid) {
        return fatal(&error);
    }
    let _log = logging::start();
    let runtime = match runtime(spec) {
        Ok(runtime) => runtime,
        Err(error) => return fatal(&FatalError::precondition(error.to_string())),
    };
    let ended = runtime.block_on(start::run_node(spec.clone(), start_search));
    // Do not wait for blocking threads: the one that reads stdin ends only when the parent closes
    // the pipe.
    runtime.shutdown_background();
    match ended {
        Ok(()) => NodeExit::Left,
        Err(failure) => fatal(&failure),
    }
}

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_millis() as i64)
}

fn runtime(spec: &NodeSpec) -> std::io::Result<tokio::runtime::Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = spec.settings.node_threads(cores, spec.peers.len() + 1);
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(threads).enable_all().build()?;
    tracing::info!(
        threads = runtime.metrics().num_workers(),
        "started the runtime"
    );
    Ok(runtime)
}

fn fatal(failure: &FatalError) -> NodeExit {
    tracing::error!(error = failure.what, "the node stops after a fatal error");
    report(&NodeReport::Fatal {
        error: failure.what.clone(),
        hint: failure.hint.clone(),
    });
    failure.exit
}
