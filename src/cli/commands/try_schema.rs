//! `try-schema`: the process in which the Schema Registry tries a schema before it parses the schema itself. The
//! command is hidden. A stack overflow or a lack of memory cannot be caught, and here it ends no cluster.

use std::os::unix::process::parent_id;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use chronik_platform::ProcessInfo;
use chronik_registry::schema::{Bundle, STACK_BYTES};

use crate::cli::output::outcome::{CommandResult, Failure, Outcome};

/// A Protobuf schema with 9,000 fields and as many options takes a quarter of this.
const MAX_RESIDENT_MIB: u64 = 1024;
/// The other requests to the registry wait meanwhile.
const MAX_CPU_TIME: Duration = Duration::from_secs(10);
/// Ends a parser that is blocked, and so uses no CPU time.
const MAX_TIME: Duration = Duration::from_mins(1);
/// macOS does not enforce a limit on memory, so this process watches its own.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Parses the [`Bundle`] that stdin has as JSON. Fails if the parser exceeds a limit, but not if the schema is invalid.
/// Ends early if the supervisor has exited.
pub(crate) fn run() -> CommandResult {
    let supervisor = parent_id();
    let began = Instant::now();
    let bundle: Bundle = serde_json::from_reader(std::io::stdin().lock())
        .map_err(|error| Failure::system("cannot read a schema from stdin", &error.into()))?;
    let (sender, ended) = channel();
    // The schema is dropped on a stack as large as that of the registry.
    std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || sender.send(bundle.parse().map(drop)))
        .map_err(|error| Failure::system("cannot start a thread", &error))?;
    while ended.recv_timeout(CHECK_EVERY) == Err(RecvTimeoutError::Timeout)
        && parent_id() == supervisor
    {
        let usage = ProcessInfo::of(std::process::id());
        if began.elapsed() > MAX_TIME
            || usage.is_some_and(|usage| {
                usage.resident_mib() > MAX_RESIDENT_MIB || usage.cpu_time > MAX_CPU_TIME
            })
        {
            return Err(Failure::usage("the schema takes too much memory or time"));
        }
    }
    Ok(Outcome::already_printed())
}
