//! The panic hooks. Without them, tokio and `std::thread` would end only the task or thread that panics.
//!
//! A node or a supervisor exits at once, unless the panic is in code that [`chronik_ports::panics`] marks as serving one
//! request. Any other command goes on, so that it can clean up, and then fails.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write;
use std::panic::{PanicHookInfo, set_hook, take_hook};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use chronik_model::NodeId;
use chronik_ports::http::Router;
use chronik_ports::panics::{is_contained, test_routes};
use chronik_supervisor::{ClusterName, Panic, PanicLog, escape};

use super::cluster::user_dirs;
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};
use crate::cli::output::render::clock::timestamp;

/// The message of a failed assertion may contain a whole request.
const MAX_MESSAGE_CHARS: usize = 1000;

static HAS_COMMAND_PANICKED: AtomicBool = AtomicBool::new(false);

/// Installs the hook for a command. It prints a panic as usual, and makes [`check_command`] fail.
pub(crate) fn watch_command() {
    let print = take_hook();
    set_hook(Box::new(move |info| {
        HAS_COMMAND_PANICKED.fetch_or(!is_contained(), Ordering::Relaxed);
        print(info);
    }));
}

/// Fails if a task or thread of this command has panicked. The command's result cannot be trusted then.
pub(crate) fn check_command() -> Result<(), Failure> {
    if HAS_COMMAND_PANICKED.load(Ordering::Relaxed) {
        let message = "a task of this command panicked, which is a bug in chronik-dev";
        return Err(Failure::new(Exit::Bug, FailureCode::Bug, message));
    }
    Ok(())
}

/// Installs the hook for a node of `cluster`, or for its supervisor if `node` is `None`. The hook writes each panic to
/// stderr and to the cluster's [`PanicLog`].
#[expect(clippy::exit, reason = "the process must end before the stack unwinds")]
pub(crate) fn exit_on_panic(cluster: &ClusterName, node: Option<NodeId>) {
    let log = PanicLog::of(&user_dirs(), cluster);
    set_hook(Box::new(move |info| {
        let panic = describe(info, node);
        // On a full disk these writes fail. The exit code then still names a bug.
        drop(log.append(&panic));
        drop(std::io::stderr().write_all(log_lines(&panic).as_bytes()));
        if panic.is_fatal {
            std::process::exit(Exit::Bug.code().into());
        }
    }));
}

/// Routes that panic, if `CHRONIK_PANIC_ROUTES` is set. Our tests of the hook need them.
pub(crate) fn routes_for_tests() -> Router {
    environment::variable("CHRONIK_PANIC_ROUTES").map_or_else(Router::new, |_| test_routes())
}

fn describe(info: &PanicHookInfo<'_>, node: Option<NodeId>) -> Panic {
    let message = info.payload_as_str().unwrap_or("no message");
    let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
    Panic {
        time: timestamp(SystemTime::now()),
        node,
        is_fatal: !is_contained(),
        location: info.location().map_or_default(ToString::to_string),
        message: escape(&message),
    }
}

/// A line in the format of a node's log, and a backtrace if `RUST_BACKTRACE` asks for one.
fn log_lines(panic: &Panic) -> String {
    let line = format!("{} ERROR {panic}\n", panic.time);
    let backtrace = Backtrace::capture();
    match backtrace.status() {
        BacktraceStatus::Captured => format!("{line}{backtrace}"),
        _ => line,
    }
}
