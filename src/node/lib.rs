//! The node process: one broker with its Raft groups, its storage and its HTTP endpoints.
//!
//! This crate may use `client`, `ports` and the crates below them.
//!
//! [`run`] is called by `chronik-dev node --spec FILE`, and [`serve`] by the simulation. A node reports to its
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
mod pacing;
mod partition;
mod planted_bugs;
mod raft;
mod report;
mod requests;
mod retry;
mod shutdown;
mod start;
mod storage;
mod transactions;

use std::time::UNIX_EPOCH;

use chronik_model::{NodeExit, NodeReport, NodeSpec};
use chronik_platform::host;

use self::error::FatalError;
pub use self::logging::{log_filter, with_topic_names};
use self::report::report;
pub use self::shutdown::ShutdownRequest;
use self::shutdown::ShutdownRequests;
#[cfg(fuzzing)]
pub use self::storage::fuzz::damage_and_recover;

/// Runs one node until it is asked to stop or hits a fatal error, and returns its exit status. If the spec has a
/// search port, the node serves `search_routes` there.
///
/// Call it on the main thread, before any other thread exists. It sets Linux's parent-death signal (`PDEATHSIG`), which
/// lasts only as long as the calling thread.
///
/// The node does not watch its tasks and threads for panics. The caller must install a panic hook that ends the process,
/// except where [`chronik_ports::panics::is_contained`] is true.
pub fn run(spec: &NodeSpec, search_routes: axum::Router) -> NodeExit {
    if let Err(error) = shutdown::bind_to_parent(spec.parent_pid) {
        return fatal(&error);
    }
    let _log = logging::start(&spec.settings);
    let runtime = match runtime(spec) {
        Ok(runtime) => runtime,
        Err(error) => return fatal(&FatalError::precondition(error.to_string())),
    };
    let mut requests = ShutdownRequests::of(spec);
    let next_request = async || requests.next().await;
    let exit = runtime.block_on(serve(spec.clone(), search_routes, next_request));
    // Do not wait for blocking threads: the one that reads stdin ends only when the parent closes
    // the pipe.
    runtime.shutdown_background();
    exit
}

/// Like [`run`], but on the current runtime, and without a logger or signal handlers. The node leaves the cluster when
/// `next_request` returns, and stops at once when it returns again. Its tasks go on until the runtime ends.
pub async fn serve(
    spec: NodeSpec,
    search_routes: axum::Router,
    next_request: impl AsyncFnMut() -> std::io::Result<ShutdownRequest>,
) -> NodeExit {
    match start::run_node(spec, search_routes, next_request).await {
        Ok(()) => NodeExit::Left,
        Err(failure) => fatal(&failure),
    }
}

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let now = host::wall_clock().duration_since(UNIX_EPOCH);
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
