//! Spawns, signals and reaps the processes of a cluster.
//!
//! A node has its own process group. Its stdin is a pipe: when it is closed, the node stops. Its
//! stdout is a pipe for its reports, and its stderr is its log file. A process is signaled through
//! the handle that reaps it, so a signal never reaches a process that reuses the pid.
//!
//! Linux kills a node when the *thread* that spawned it ends (`PDEATHSIG`). So
//! [`Spawner::spawn_node`] may be called from the main thread only; [`assert_main_thread`] checks that.

#![expect(clippy::disallowed_methods, reason = "this module spawns")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use chronik_model::unseal;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::api::ProcessExit;

const SHELL: &str = "/bin/sh";
/// Pause between two checks whether a process group is empty.
const CHECK_GROUP_EVERY: Duration = Duration::from_millis(5);

/// Starts processes of one program, usually our own executable.
#[derive(Debug, Clone)]
pub struct Spawner {
    program: PathBuf,
}

/// A node process that has not been reaped yet.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    child: Child,
    stdin: Option<ChildStdin>,
    /// The pipe with the node's report lines.
    pub reports: Option<ChildStdout>,
    is_own_engine: bool,
    /// Kills the processes that another engine has started, and a node that the kernel would not kill.
    watcher: Option<ExitWatcher>,
    /// The process group of an engine during a graceful stop. A script may exit before its broker.
    stopping_group: Option<Pid>,
}

impl Spawner {
    /// A spawner that runs our own executable. Fails if its path cannot be determined.
    pub fn for_current_exe() -> io::Result<Self> {
        std::env::current_exe().map(Self::for_program)
    }

    /// Creates a spawner that launches `program` instead of the current executable. The program must take the same
    /// arguments and behave the same way as `chronik-dev node`.
    pub(crate) fn for_program(program: PathBuf) -> Self {
        Self { program }
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Spawns a node process as `PROGRAM node --spec FILE`. `spec` is the node's configuration file, and `log` receives
    /// its stderr. Fails if the program cannot be executed.
    pub(crate) fn spawn_node(&self, spec: &Path, log: File) -> io::Result<NodeProcess> {
        let mut child = Command::new(&self.program)
            .args([OsStr::new("node"), OsStr::new("--spec"), spec.as_os_str()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        // A paused node does not notice the end of its stdin.
        let watcher = (!chronik_platform::HAS_PARENT_DEATH_SIGNAL)
            .then(|| ExitWatcher::spawn_for_group(&child));
        Ok(NodeProcess {
            stdin: child.stdin.take(),
            reports: child.stdout.take(),
            is_own_engine: true,
            stopping_group: None,
            watcher: watcher.transpose()?,
            child,
        })
    }

    /// Spawns a node of an external broker implementation, such as Apache Kafka, through [`exec_engine`]. The file
    /// `spec` describes the command, and the output goes to `log`. Fails if the program cannot be executed.
    pub(crate) fn spawn_engine(&self, spec: &Path, log: File) -> io::Result<NodeProcess> {
        let child = Command::new(&self.program)
            .arg("exec-engine")
            .arg(spec)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        Ok(NodeProcess {
            is_own_engine: false,
            stopping_group: None,
            watcher: Some(ExitWatcher::spawn_for_group(&child)?),
            stdin: None,
            reports: None,
            child,
        })
    }

    /// Spawns a supervisor by running this spawner's executable with the argument `supervise`. Its stdin and stdout are
    /// pipes, and its stderr goes to `log`. Fails if the executable cannot be run.
    ///
    /// The supervisor must be able to detach with `setsid`, which fails in a process group leader. It therefore starts
    /// in the caller's process group.
    pub(crate) fn spawn_supervisor(&self, log: File) -> io::Result<Child> {
        Command::new(&self.program)
            .arg("supervise")
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
    }

    /// Runs `PROGRAM try-schema` with `input` on its stdin, and blocks until it has ended, which it does by itself. Fails
    /// if the program cannot be executed.
    pub fn try_schema(&self, input: &[u8]) -> io::Result<ExitStatus> {
        let mut child = std::process::Command::new(&self.program)
            .arg("try-schema")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        // If the write fails, the exit status shows it.
        drop(
            child
                .stdin
                .take()
                .map(|mut stdin| io::Write::write_all(&mut stdin, input)),
        );
        child.wait()
    }
}

/// Replaces this process with an external broker, such as Apache Kafka. `spec` is the path of a file with the broker's
/// start command and an optional command that formats its storage first. Returns only if that file is invalid, the
/// supervisor has exited, or formatting or `exec` fails.
///
/// On Linux the kernel kills the broker when the supervisor exits (`PDEATHSIG`).
pub fn exec_engine(spec: &Path) -> io::Result<Infallible> {
    let spec: EngineCommand = unseal(&std::fs::read_to_string(spec)?).map_err(io::Error::other)?;
    chronik_platform::die_with_parent()?;
    if std::os::unix::process::parent_id() != spec.parent_pid {
        return Err(io::Error::other("the supervisor has exited"));
    }
    let command = |words: &[String]| {
        let mut command = std::process::Command::new(&words[0]);
        command
            .args(&words[1..])
            .envs(&spec.env)
            .current_dir(&spec.directory);
        command
    };
    let failed = |words: &[String], error| io::Error::other(format!("{}: {error}", words[0]));
    if !spec.format.is_empty() {
        let status = command(&spec.format)
            .status()
            .map_err(|error| failed(&spec.format, error))?;
        if !status.success() {
            return Err(io::Error::other(format!(
                "the format step failed ({status})"
            )));
        }
    }
    Err(failed(&spec.command, command(&spec.command).exec()))
}

/// A shell that runs a script when this value is dropped, or when this process exits in any way,
/// SIGKILL included. It waits for the end of a pipe, in a process group of its own.
#[derive(Debug)]
pub struct ExitWatcher(Child);

impl ExitWatcher {
    /// Spawns a shell that runs `command` as cleanup when the returned watcher is dropped or this process exits. The
    /// command is killed if it runs longer than `timeout`. Fails if the shell cannot be spawned.
    pub fn with_cleanup(command: &str, timeout: Duration) -> io::Result<Self> {
        let seconds = timeout.as_secs().max(1);
        let timer = format!("trap 'kill $!; exit' TERM; sleep {seconds} & wait $! && kill -9 0");
        let script = format!(r#"({timer}) & sh -c "$1"; kill $!"#);
        Self::spawn(&script, command)
    }

    /// Spawns a watcher shell that kills the process group of `leader` once the watcher is dropped or this process
    /// exits. Fails if the shell cannot be spawned.
    ///
    /// `PDEATHSIG` cannot do this job: it exists only on Linux, and does not reach the children of `leader`.
    pub(crate) fn spawn_for_group(leader: &Child) -> io::Result<Self> {
        let pid = leader
            .id()
            .expect("a process that was just spawned is not reaped");
        Self::spawn(r#"kill -s KILL -- "-$1""#, &pid.to_string())
    }

    /// Spawns a shell that runs `script` when the returned watcher is dropped or this process exits. The script gets
    /// `argument` as `$1`. Fails if the shell cannot be spawned.
    pub fn spawn(script: &str, argument: &str) -> io::Result<Self> {
        shell(&format!("read cancelled && exit; {script}"))
            .args(["chronik-dev", argument])
            .stdin(Stdio::piped())
            .spawn()
            .map(Self)
            .map_err(|error| io::Error::new(error.kind(), format!("{SHELL}: {error}")))
    }

    /// Runs the watcher's cleanup script now instead of at process exit, and waits for the script to end. Ignores its
    /// exit code, and fails only if waiting fails.
    pub async fn run_cleanup(mut self) -> io::Result<()> {
        self.0.wait().await.map(drop)
    }

    /// Makes the watcher's shell exit without running its cleanup script. The script would otherwise run when this
    /// watcher is dropped or this process exits. Does nothing if the shell was already killed.
    pub async fn cancel(mut self) {
        if let Some(stdin) = &mut self.0.stdin {
            // This fails only if the shell was killed.
            drop(stdin.write_all(b"\n").await);
        }
    }
}

fn shell(script: &str) -> Command {
    let mut command = Command::new(SHELL);
    command
        .args(["-c", script])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0);
    command
}

/// Runs a program, and returns what it printed on stdout and then on stderr. Blocks. Fails if it cannot be executed, or
/// with that text if it does not succeed. After `timeout` it fails, and kills the program's process group.
pub(crate) fn program_output(
    program: &Path,
    arguments: &[&OsStr],
    timeout: Duration,
) -> io::Result<String> {
    let run = async {
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let watcher = ExitWatcher::spawn_for_group(&child)?;
        let output = tokio::time::timeout(timeout, child.wait_with_output()).await?;
        watcher.cancel().await;
        output
    };
    // The calling thread may have a runtime already.
    let output = std::thread::scope(|scope| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let thread = scope.spawn(move || runtime.enable_all().build()?.block_on(run));
        thread.join().expect("waiting for a program does not panic")
    })?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(io::Error::other(text))
    }
}

/// Runs a user's shell command and waits for it to exit. Fails if the shell cannot be spawned.
///
/// Dropping the future kills the command's process group. If the command exits by itself, its background processes keep
/// running, so that a command can start a broker.
pub async fn run_shell_command(script: &str, stderr: File) -> io::Result<ExitStatus> {
    let mut child = shell(script).stderr(stderr).spawn()?;
    let watcher = ExitWatcher::spawn_for_group(&child)?;
    let status = child.wait().await;
    watcher.cancel().await;
    status
}

impl NodeProcess {
    /// The process id; `None` once the process was reaped.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Sends a signal to the node's process. For an external engine such as Apache Kafka, signals the whole process
    /// group, to reach child processes too. Does nothing if the node has exited. Fails if the kernel refuses the
    /// signal.
    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        if self.is_own_engine {
            return send_signal(&self.child, signal);
        }
        let leader = self.pid().map(|pid| Pid::from_raw(pid.cast_signed()));
        let Some(group) = leader.or(self.stopping_group) else {
            return Ok(());
        };
        match signal {
            Signal::SIGTERM | Signal::SIGINT => self.stopping_group = Some(group),
            Signal::SIGKILL => self.stopping_group = None,
            _ => {}
        }
        match killpg(group, signal) {
            Err(Errno::ESRCH) => Ok(()),
            sent => Ok(sent?),
        }
    }

    /// Sends `signal` to the node's main process, but not to its child processes. Does nothing if the node has exited.
    /// Fails if the kernel refuses the signal.
    pub(crate) fn signal_main_process(&self, signal: Signal) -> io::Result<()> {
        send_signal(&self.child, signal)
    }

    /// Closes the node's stdin, which makes the node flush and exit without transferring its leaderships.
    pub(crate) fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Waits until the node's process has exited, and returns how it ended. Returns `ProcessExit::Unknown` if the
    /// operating system cannot report that. It is safe to cancel this call and repeat it.
    pub(crate) async fn wait(&mut self) -> ProcessExit {
        let exit = self.child.wait().await;
        // The id of a process group is not reused while the group has members. After the grace period the
        // supervisor sends SIGKILL, which ends this loop.
        while self
            .stopping_group
            .is_some_and(|group| killpg(group, None).is_ok())
        {
            tokio::time::sleep(CHECK_GROUP_EVERY).await;
        }
        // Our own node has no children, and its pid may be reused now.
        if let Some(watcher) = self.watcher.take_if(|_| self.is_own_engine) {
            watcher.cancel().await;
        }
        match exit.map(ProcessExit::from) {
            Ok(ProcessExit::Code(code)) if !self.is_own_engine => ProcessExit::EngineCode(code),
            exit => exit.unwrap_or(ProcessExit::Unknown),
        }
    }
}

/// Sends a signal to a child process. Does nothing if it was reaped. Fails if the kernel refuses the signal.
pub(crate) fn send_signal(child: &Child, signal: Signal) -> io::Result<()> {
    match child.id() {
        Some(pid) => Ok(kill(Pid::from_raw(pid.cast_signed()), signal)?),
        None => Ok(()),
    }
}

/// Panics unless this is the main thread. Only that thread may spawn nodes, because a node dies with the thread that
/// spawned it.
pub(crate) fn assert_main_thread() {
    assert_eq!(
        std::thread::current().name(),
        Some("main"),
        "nodes die with the thread that spawned them: only the main thread may spawn"
    );
}

/// The spec file of a node of another engine: what `chronik-dev exec-engine` runs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EngineCommand {
    pub parent_pid: u32,
    pub directory: PathBuf,
    /// Runs before `command`. Empty if the storage needs no formatting.
    pub format: Vec<String>,
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
}
