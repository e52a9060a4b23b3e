//! The node process: one broker with its Raft groups, its storage and its HTTP endpoints.
//!
//! [`run`] is the only entry point, called by `chronik-dev node --spec FILE`. A node reports to its
//! parent with lines on stdout ([`crate::model::NodeReport`]), serves Kafka's protocol and HTTP,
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

use self::error::FatalError;
use self::report::report;
use crate::model::{NodeExit, NodeReport, NodeSpec};

#[cfg(fuzzing)]
pub use self::storage::fuzz::damage_and_recover;

/// Upper limit for a node's worker threads. More threads would only wake each other more often.
const MAX_WORKERS: usize = 4;

/// Runs one node until it is asked to stop or hits a fatal error, and returns its exit status.
///
/// Call it on the main thread, before any other thread exists. It sets Linux's parent-death signal (`PDEATHSIG`), which
/// lasts only as long as the calling thread.
pub fn run(spec: &NodeSpec) -> NodeExit {
    if let Err(error) = shutdown::bind_to_parent(spec.parent_pid) {
        return fatal(&error);
    }
    let _log = logging::start();
    let runtime = match runtime(spec) {
        Ok(runtime) => runtime,
        Err(error) => return fatal(&FatalError::precondition(error.to_string())),
    };
    let ended = runtime.block_on(start::run_node(spec.clone()));
    // Do not wait for blocking threads: the one that reads stdin ends only when the parent closes
    // the pipe.
    runtime.shutdown_background();
    match ended {
        Ok(()) => NodeExit::Left,
        Err(failure) => fatal(&failure),
    }
}

/// Milliseconds since the Unix epoch.
fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_millis() as i64)
}

/// Creates the async runtime. The nodes share the machine's cores equally, and this node gets one
/// thread for each core of its share. With less than two cores per node, it gets a single thread:
/// when three nodes with two threads each run on two cores, an append spends a fifth of its time on
/// thread wake-ups.
fn runtime(spec: &NodeSpec) -> std::io::Result<tokio::runtime::Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let nodes = spec.peers.len() + 1;
    let mut builder = match cores / nodes {
        0 | 1 => tokio::runtime::Builder::new_current_thread(),
        share => {
            let mut threads = tokio::runtime::Builder::new_multi_thread();
            threads.worker_threads(share.min(MAX_WORKERS));
            threads
        }
    };
    builder.enable_all().build()
}

fn fatal(failure: &FatalError) -> NodeExit {
    tracing::error!(error = failure.what, "the node stops after a fatal error");
    report(&NodeReport::Fatal {
        error: failure.what.clone(),
        hint: failure.hint.clone(),
    });
    failure.exit
}
