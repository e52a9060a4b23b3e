//! The processes in a container, for which the engine's own commands are missing or too slow.

use chronik_platform::{ProcessInfo, mount_table, process_tree};
use chronik_supervisor::signal_tree;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::task::spawn_blocking;

use super::docker::{Container, Docker};

/// These programs run as process 1, and pass each signal on to their child.
const INIT_PROGRAMS: [&str; 4] = ["docker-init", "dumb-init", "tini", "tini-static"];

/// Sends a signal to all processes of the container. Returns false if they are not on this machine, or belong to another
/// user.
pub(super) async fn signal_all(container: &Container, signal: Signal) -> bool {
    let Some(pid) = local_pid(container).await else {
        return false;
    };
    kill(Pid::from_raw(pid.cast_signed()), None).is_ok()
        && spawn_blocking(move || signal_tree(pid, signal))
            .await
            .is_ok()
}

/// Whether the container has several processes besides its init. `None` if they cannot be listed.
pub(super) async fn has_several(docker: &Docker, container: &Container) -> Option<bool> {
    let names = if let Some(pid) = local_pid(container).await {
        spawn_blocking(move || local_names(pid)).await.ok()?
    } else {
        let table = docker
            .run(["top", &container.id, "-o", "pid,comm"])
            .await
            .ok()?;
        let rows = table.lines().skip(1);
        rows.filter_map(|row| Some(row.split_whitespace().nth(1)?.to_owned()))
            .collect()
    };
    Some(
        names
            .iter()
            .filter(|name| !INIT_PROGRAMS.contains(&name.as_str()))
            .count()
            > 1,
    )
}

fn local_names(pid: u32) -> Vec<String> {
    process_tree(pid)
        .into_iter()
        .filter_map(ProcessInfo::of)
        .map(|process| process.name)
        .collect()
}

/// The id of the container's first process; `None` if the engine runs on another machine, or in a virtual one.
async fn local_pid(container: &Container) -> Option<u32> {
    let pid = container.state.pid;
    let mounts = spawn_blocking(move || mount_table(pid));
    // Docker mounts the hosts file from a directory that has the container's id in its name.
    mounts.await.ok()??.contains(&container.id).then_some(pid)
}
