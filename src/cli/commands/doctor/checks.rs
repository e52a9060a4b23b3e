//! Checks this machine for problems that would affect a cluster.
//!
//! The checks change nothing. They create one temporary file, to time a sync, and delete it at
//! once.

use std::path::{Path, PathBuf};

use chronik_model::PortPlan;
use chronik_model::defaults::{
    MAX_CONNECTIONS, MAX_OPEN_SEGMENT_FILES, MAX_RELAYED_NODES, OTHER_OPEN_FILES,
};
use chronik_platform::MAX_SOCKET_PATH;
use chronik_ports::Family;
use chronik_supervisor::{
    ClusterHandle, ClusterName, ClusterStatus, PanicLog, PortConflict, UserDirs, escape, find,
    list, lock_abandoned,
};
use nix::sys::resource::{Resource, getrlimit};

use super::disk;
use crate::cli::output::advice::{command, for_port};
use crate::cli::output::render::first_few;
use crate::cli::output::render::tables::{listed_refusals, unlisted_refusals};

/// Number of files that the supervisor has open to reserve the ports of one node: lock files and
/// sockets.
const FILES_PER_LEASE: usize = 11;
/// File descriptors of a relay. It has one listener and two connections. Each connection has two
/// sockets and two pipes, and a pipe needs two descriptors.
const FILES_PER_RELAY: usize = 1 + 2 * (2 + 4);
/// Logs, control sockets and the files of the async runtime.
const OTHER_FILES: usize = 64;
/// A cluster name of 24 characters. The path of a control socket contains at most the first 24
/// characters of the name, so this name gives the longest path.
const LONGEST_NAME: &str = "abcdefghijklmnopqrstuvwx";

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    /// The name of the check, in one or two words.
    pub check: &'static str,
    pub text: String,
    /// `None` if the check found no problem.
    pub problem: Option<Problem>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub severity: Severity,
    /// How to fix the problem; `None` if the check could not be done.
    pub fix: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    /// Clusters can run, but something may not work as expected.
    Poor,
    /// No cluster can run.
    Bad,
}

impl Finding {
    /// Creates the result of a `doctor` check that found no problem. `check` is its name, and `text` describes what it
    /// observed.
    pub(super) fn good(check: &'static str, text: impl Into<String>) -> Self {
        Self {
            check,
            text: text.into(),
            problem: None,
        }
    }

    /// Marks the finding as a problem, with a hint on how to fix it.
    pub(super) fn with_problem(mut self, severity: Severity, fix: impl Into<String>) -> Self {
        let fix = Some(fix.into());
        self.problem = Some(Problem { severity, fix });
        self
    }

    /// A check that could not be done, and why.
    pub(super) fn unknown(check: &'static str, why: impl std::fmt::Display) -> Self {
        let severity = Severity::Poor;
        let fix = None;
        Self {
            problem: Some(Problem { severity, fix }),
            ..Self::good(check, format!("cannot check {check}: {why}"))
        }
    }
}

/// Which cluster a port plan belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortPlanOwner<'a> {
    New,
    /// A stored cluster that is not running.
    Stopped(&'a ClusterName),
    /// A running cluster, which uses the ports itself.
    Running(&'a ClusterName),
}

/// Checks whether this machine can run a cluster, and returns the result of every check. `plan` lists the cluster's
/// ports and must not be empty. `owner` says whether the cluster is new, stopped or running. The ports of a running
/// cluster are not tested.
pub(super) fn check_machine(
    user_dirs: &UserDirs,
    plan: &PortPlan,
    owner: PortPlanOwner<'_>,
) -> Vec<Finding> {
    let mut findings = vec![open_files(plan.nodes.len()), ipv6(), sockets(user_dirs)];
    match owner {
        PortPlanOwner::Running(cluster) => findings.push(Finding::good(
            "ports",
            format!("cluster {cluster} is running, and has all its ports"),
        )),
        PortPlanOwner::Stopped(cluster) => {
            findings.extend(port_plan(user_dirs, plan, Some(cluster)));
        }
        PortPlanOwner::New => findings.extend(port_plan(user_dirs, plan, None)),
    }
    findings.extend(disk::examine(&disks(user_dirs)));
    findings.extend(leftovers(user_dirs));
    findings.extend(panics(user_dirs));
    findings
}

/// Checks all running clusters of this user. Reports nodes that exited unexpectedly, partitions without a leader, and
/// operations that keep being retried. If a cluster's status cannot be read, reports that the check could not be done.
pub(super) async fn outages(user_dirs: &UserDirs) -> Vec<Finding> {
    let mut findings = Vec::new();
    // If the clusters cannot be listed, the check for leftovers reports the error.
    let clusters = list(user_dirs).unwrap_or_default();
    for entry in clusters.into_iter().filter(|entry| entry.dir.is_locked()) {
        let status = match ClusterHandle::connect(user_dirs, &entry.name).await {
            Ok(handle) => handle.status().await,
            Err(error) => Err(error),
        };
        match status {
            Ok(status) => findings.extend(outages_of(&status)),
            Err(error) => findings.push(Finding::unknown("nodes", error.message)),
        }
    }
    findings
}

fn outages_of(status: &ClusterStatus) -> Vec<Finding> {
    let cluster = &status.cluster;
    let died = status.nodes.iter().filter(|node| node.died).map(|node| {
        let how = node.exit.as_deref().unwrap_or_default();
        let logs = command(cluster, &format!("logs {} --errors", node.id.0));
        let start = command(cluster, &format!("start {}", node.id.0));
        let fix = format!("{logs} shows why, {start} starts it again");
        let text = format!("{} of cluster {cluster} died: {how}", node.name);
        Finding::good("nodes", text).with_problem(Severity::Poor, fix)
    });
    let start = command(cluster, "start all");
    let logs = command(cluster, "logs --errors");
    let fix = format!("{start} starts replicas that are down; {logs} shows errors");
    let leaderless = first_few(&status.leaderless_partitions)
        .into_iter()
        .map(|partition| {
            let fix = format!(
                "{fix}; {} lists the records that were lost with a disk",
                command(cluster, "repair")
            );
            let text = format!("cluster {cluster} has no leader for {partition}");
            Finding::good("partitions", text).with_problem(Severity::Poor, fix)
        });
    let retries = status.retries.iter().map(|retry| {
        Finding::good("retries", format!("in cluster {cluster}, {retry}"))
            .with_problem(Severity::Poor, &fix)
    });
    let limits = status.limits.iter().map(|reached| {
        Finding::good("limits", format!("in cluster {cluster}, {reached}"))
            .with_problem(Severity::Poor, reached.limit.remedy())
    });
    let refusals = listed_refusals(status).into_iter().map(|refusal| {
        Finding::good(
            "refusals",
            format!("in cluster {cluster}, {}", escape(&refusal.to_string())),
        )
        .with_problem(Severity::Poor, escape(&refusal.remedies().join(" ")))
    });
    died.chain(leaderless)
        .chain(retries)
        .chain(limits)
        .chain(refusals)
        .chain(unlisted_refusals(status).map(|text| Finding::good("refusals", text)))
        .collect()
}

/// The directories that contain clusters: the default one, the temporary one, and those of
/// `up --data-dir`.
fn disks(user_dirs: &UserDirs) -> Vec<PathBuf> {
    let chosen = list(user_dirs).unwrap_or_default();
    let chosen = chosen.iter().map(|entry| entry.dir.path().to_owned());
    [user_dirs.clusters_dir(), user_dirs.temp.clone()]
        .into_iter()
        .chain(chosen)
        .collect()
}

fn open_files(nodes: usize) -> Finding {
    match getrlimit(Resource::RLIMIT_NOFILE) {
        Ok((soft, hard)) => file_limit(soft, hard, files_needed(nodes) as u64),
        Err(errno) => Finding::unknown("open files", errno.desc()),
    }
}

fn file_limit(soft: u64, hard: u64, needed: u64) -> Finding {
    let finding = Finding::good(
        "open files",
        format!("{soft} open files per process (hard limit {hard}); a full cluster needs {needed}"),
    );
    let fix = match needed {
        _ if soft >= needed => return finding,
        _ if hard >= needed => format!("ulimit -n {needed}, before `chronik-dev up`"),
        _ => format!(
            "as root, raise the hard limit of open files to {needed} (limits.conf, or LimitNOFILE= \
             of the service)"
        ),
    };
    finding.with_problem(Severity::Poor, fix)
}

/// The most open files that any process needs: a node with all its clients, or the supervisor.
fn files_needed(nodes: usize) -> usize {
    let edges = if nodes <= MAX_RELAYED_NODES {
        nodes * (nodes - 1)
    } else {
        0
    };
    let supervisor = OTHER_FILES + nodes * FILES_PER_LEASE + edges * FILES_PER_RELAY;
    let node = OTHER_OPEN_FILES + MAX_OPEN_SEGMENT_FILES + MAX_CONNECTIONS;
    supervisor.max(node)
}

fn ipv6() -> Finding {
    if chronik_ports::families().contains(&Family::V6) {
        return Finding::good("ipv6", "127.0.0.1 and [::1] are available");
    }
    Finding::good("ipv6", "127.0.0.1 is available, [::1] is not").with_problem(
        Severity::Poor,
        "connect to 127.0.0.1, as `chronik-dev env` suggests, instead of localhost",
    )
}

fn sockets(user_dirs: &UserDirs) -> Finding {
    let path = match user_dirs.socket_path(LONGEST_NAME, Path::new("/")) {
        Ok(path) => path,
        Err(error) => {
            let text = format!("no usable directory for control sockets: {error}");
            let fix = "set XDG_RUNTIME_DIR to a directory that you own";
            return Finding::good("sockets", text).with_problem(Severity::Bad, fix);
        }
    };
    let used = path.parent().unwrap_or(&path).display();
    match &user_dirs.runtime {
        Some(runtime) if !path.starts_with(runtime) => {
            let text = format!(
                "{} is not private, cannot be written, or is too long for control sockets (limit \
                 {MAX_SOCKET_PATH} bytes); they are in {used}",
                runtime.display()
            );
            let fix = "set XDG_RUNTIME_DIR to a short path that you own";
            Finding::good("sockets", text).with_problem(Severity::Poor, fix)
        }
        _ => Finding::good("sockets", format!("control sockets are in {used}")),
    }
}

fn port_plan(user_dirs: &UserDirs, plan: &PortPlan, stored: Option<&ClusterName>) -> Vec<Finding> {
    let locks = match user_dirs.port_locks() {
        Ok(locks) => locks,
        Err(error) => return vec![Finding::unknown("ports", error)],
    };
    let taken = match chronik_ports::find_taken(&locks, plan) {
        Ok(taken) => taken,
        Err(error) => return vec![Finding::unknown("ports", error)],
    };
    if taken.is_empty() {
        let nodes = plan.nodes.len();
        let base = plan.bootstrap;
        let text = format!("the ports of {nodes} nodes from {base} are free");
        return vec![Finding::good("ports", text)];
    }
    let mut findings: Vec<Finding> = taken
        .into_iter()
        .map(|taken| PortConflict::new(user_dirs, stored.cloned(), taken))
        .map(|conflict| taken_port(&conflict))
        .collect();
    findings.dedup();
    findings
}

/// The finding for a port that another process uses. If the port belongs to a running cluster of
/// this user, this is not a problem, because a new cluster gets other ports.
fn taken_port(conflict: &PortConflict) -> Finding {
    match (&conflict.user, &conflict.stored) {
        (Some(user), None) => {
            let text = format!("cluster {user} uses these ports; a new cluster gets other ones");
            Finding::good("ports", text)
        }
        _ => Finding::good("ports", conflict.to_string())
            .with_problem(Severity::Poor, for_port(conflict).join("; ")),
    }
}

fn leftovers(user_dirs: &UserDirs) -> Vec<Finding> {
    let abandoned = match lock_abandoned(user_dirs) {
        Ok(abandoned) => abandoned,
        Err(error) => return vec![Finding::unknown("leftovers", error)],
    };
    let clusters = abandoned.into_iter().map(|(name, claimed)| {
        let path = claimed.dir().path().display();
        let text = format!("the temporary cluster {name} was left behind in {path}");
        let fix = format!("chronik-dev down --cluster {name} --wipe; the next `up` removes it too");
        Finding::good("leftovers", text).with_problem(Severity::Poor, fix)
    });
    let mut findings: Vec<Finding> = clusters.chain(orphaned_logs(user_dirs)).collect();
    if findings.is_empty() {
        findings.push(Finding::good("leftovers", "nothing was left behind"));
    }
    findings
}

/// The last panic of each cluster that has had one.
fn panics(user_dirs: &UserDirs) -> impl Iterator<Item = Finding> {
    PanicLog::clusters(user_dirs)
        .into_iter()
        .filter_map(|name| {
            let log = PanicLog::of(user_dirs, &name);
            let text = format!("in cluster {name}, {}", log.read().pop()?);
            let path = log.path().display();
            let fix = format!(
                "this is a bug in chronik-dev: please report it with {path}, then delete that file"
            );
            Some(Finding::good("panics", text).with_problem(Severity::Poor, fix))
        })
}

/// The logs of supervisors whose cluster does not exist any more.
fn orphaned_logs(user_dirs: &UserDirs) -> Vec<Finding> {
    // Without this directory there are no logs.
    let Ok(entries) = std::fs::read_dir(user_dirs.supervisor_logs()) else {
        return Vec::new();
    };
    let orphaned = |path: PathBuf| {
        let name: ClusterName = path.file_stem()?.to_str()?.parse().ok()?;
        let path = path.display();
        let text = format!("the log of the deleted cluster {name} was left behind: {path}");
        let fix = format!("chronik-dev down --cluster {name} --wipe");
        let finding = Finding::good("leftovers", text).with_problem(Severity::Poor, fix);
        find(user_dirs, &name).is_none().then_some(finding)
    };
    let mut logs: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    logs.sort();
    logs.into_iter().filter_map(orphaned).collect()
}

#[cfg(test)]
mod tests {
    use chronik_model::Service;
    use chronik_ports::{PlanPolicy, PortTaken, SearchPortUse};

    use super::*;

    fn fix(finding: Finding) -> Option<String> {
        finding.problem?.fix
    }

    #[test]
    fn doctor_requires_a_higher_open_file_limit_for_a_large_cluster() {
        assert_eq!(files_needed(1), files_needed(3));
        assert!(files_needed(16) > 240 * 5);
        assert!(files_needed(17) > MAX_CONNECTIONS);
    }

    #[test]
    fn the_doctor_command_suggests_root_access_to_raise_the_hard_open_file_limit() {
        assert_eq!(file_limit(4000, 4000, 4000).problem, None);
        let within = fix(file_limit(1024, 8000, 4000)).unwrap();
        assert!(within.starts_with("ulimit -n 4000"), "{within}");
        let beyond = fix(file_limit(1024, 1024, 4000)).unwrap();
        assert!(beyond.starts_with("as root"), "{beyond}");
    }

    #[test]
    fn doctor_reports_no_problem_if_another_cluster_holds_a_port_planned_for_a_new_one() {
        let conflict = |user: Option<&str>, stored: Option<&str>| PortConflict {
            taken: PortTaken {
                port: 9092,
                service: Service::Kafka,
                node: Some(chronik_model::NodeId(1)),
                holder: None,
            },
            user: user.map(|name| name.parse().unwrap()),
            stored: stored.map(|name| name.parse().unwrap()),
        };
        assert_eq!(taken_port(&conflict(Some("blue"), None)).problem, None);
        assert!(fix(taken_port(&conflict(Some("blue"), Some("dev")))).is_some());
        assert!(fix(taken_port(&conflict(None, None))).is_some());
    }

    fn user_dirs(root: &Path) -> UserDirs {
        UserDirs {
            data_home: root.join("data"),
            runtime: Some(root.to_owned()),
            temp: root.to_owned(),
        }
    }

    #[test]
    fn the_doctor_command_runs_every_check_and_leaves_no_files() {
        let root = tempfile::tempdir().unwrap();
        let user_dirs = user_dirs(root.path());
        let locks = user_dirs.port_locks().unwrap();
        let free = chronik_ports::acquire(&locks, 1, &SearchPortUse::On.into(), PlanPolicy::Random)
            .unwrap();
        let plan = free.lease.plan().clone();
        drop(free);
        let findings = check_machine(&user_dirs, &plan, PortPlanOwner::New);
        let checks: std::collections::BTreeSet<&str> =
            findings.iter().map(|finding| finding.check).collect();
        let expected = [
            "disk space",
            "disk sync",
            "ipv6",
            "leftovers",
            "open files",
            "ports",
            "sockets",
        ];
        assert!(checks.into_iter().eq(expected), "{findings:?}");
        assert!(!root.path().join("data").exists());
    }

    #[test]
    fn the_doctor_command_reports_a_supervisor_log_whose_cluster_no_longer_exists() {
        let root = tempfile::tempdir().unwrap();
        let user_dirs = user_dirs(root.path());
        let name = "gone".parse().unwrap();
        drop(user_dirs.open_supervisor_log(&name).unwrap());
        let findings = leftovers(&user_dirs);
        assert_eq!(findings.len(), 1);
        let path = user_dirs.supervisor_log(&name).display().to_string();
        assert!(findings[0].text.ends_with(&path), "{findings:?}");
        assert!(fix(findings[0].clone()).is_some());
    }
}
