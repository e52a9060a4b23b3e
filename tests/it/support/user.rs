//! Runs `chronik-dev` as a user with a separate home directory.
//!
//! Dropping a [`User`] stops every cluster of its home directory, so that no process is left
//! behind. It fails the test if a node or a supervisor has panicked.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Lines, Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdout, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use sysinfo::{ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

/// A service for `crash-test`, as a shell command. It commits a record when its key is in the file `ids`.
pub(crate) const SINK: &str =
    "$BIN consume a --group g --from-beginning --follow --format '{key}' >> ids";

/// A part of the reason why a scenario has no verdict on a busy machine.
pub(crate) const TOO_SLOW: &str = "the machine was too slow to judge";

pub(crate) struct User {
    home: tempfile::TempDir,
}

/// A command that is still running.
pub(crate) struct Foreground {
    pub(crate) child: Child,
    pub(crate) stdout: Lines<BufReader<ChildStdout>>,
    pub(crate) stderr: Lines<BufReader<ChildStderr>>,
}

/// The exit code and the envelope of a command with `--json`.
fn envelope_of(output: &Output) -> (i32, Value) {
    let envelope = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", describe_output(output)));
    (output.status.code().unwrap(), envelope)
}

impl User {
    pub(crate) fn new() -> Self {
        let home = tempfile::Builder::new().prefix("cd").tempdir().unwrap();
        for folder in ["data", "run", "tmp"] {
            std::fs::create_dir(home.path().join(folder)).unwrap();
        }
        Self { home }
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.home.path().join(path)
    }

    /// Writes a file that may be executed, and returns its path.
    pub(crate) fn file(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o700)).unwrap();
        path.display().to_string()
    }

    /// The directory of the cluster `dev`.
    pub(crate) fn cluster(&self) -> PathBuf {
        self.path("data/chronik-dev/clusters/dev")
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "tests are users, and users spawn us"
    )]
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(assert_cmd::cargo::cargo_bin!("chronik-dev"));
        command
            .args(words)
            .env("XDG_DATA_HOME", self.path("data"))
            .env("XDG_RUNTIME_DIR", self.path("run"))
            .env("TMPDIR", self.path("tmp"))
            .env("SHELL", "/bin/sh")
            .env_remove("CLICOLOR_FORCE")
            .env_remove("KAFKA_HOME")
            .stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, words: &[&str]) -> Output {
        self.command(words).output().unwrap()
    }

    /// Runs a command with `input` on stdin.
    pub(crate) fn run_with(&self, words: &[&str], input: &[u8]) -> Output {
        let mut file = tempfile::tempfile_in(self.path("tmp")).unwrap();
        file.write_all(input).unwrap();
        file.rewind().unwrap();
        self.command(words).stdin(file).output().unwrap()
    }

    /// A scenario that has no verdict because the machine was too slow gets two more tries. A wrong verdict gets none.
    fn run_until_judged(&self, words: &[&str]) -> Output {
        let has_verdict = |output: &Output| {
            output.status.code() != Some(7) || !describe_output(output).contains(TOO_SLOW)
        };
        (0..2)
            .map(|_| self.run(words))
            .find(has_verdict)
            .unwrap_or_else(|| self.run(words))
    }

    /// Runs a command and returns its stdout. Panics if the command fails.
    pub(crate) fn ok(&self, words: &[&str]) -> String {
        let output = self.run_until_judged(words);
        assert!(
            output.status.success(),
            "{words:?}: {}",
            describe_output(&output)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command with `--json` and returns its exit code and envelope.
    pub(crate) fn json(&self, words: &[&str]) -> (i32, Value) {
        envelope_of(&self.run(&[words, &["--json"]].concat()))
    }

    /// Runs a command with `--json` and returns its `data`. Panics if the command fails.
    pub(crate) fn data(&self, words: &[&str]) -> Value {
        let (code, mut envelope) =
            envelope_of(&self.run_until_judged(&[words, &["--json"]].concat()));
        assert_eq!(code, 0, "{words:?}: {envelope}");
        assert_eq!(envelope["status"], "ok");
        envelope["data"].take()
    }

    /// Runs a command with `--json`. Panics unless it fails with this exit code and text in its error.
    #[track_caller]
    pub(crate) fn fails(&self, words: &[&str], exit: i32, text: &str) {
        let (code, envelope) = self.json(words);
        let has_text = envelope["error"].to_string().contains(text);
        assert!(code == exit && has_text, "{words:?}: {code}: {envelope}");
    }

    /// A shell with this user's environment, and with the binary under test in `PATH`.
    #[expect(
        clippy::disallowed_methods,
        reason = "tests are users, and users spawn us"
    )]
    pub(crate) fn shell(&self, script: &str) -> Command {
        let ours = self.command(&[]);
        let mut shell = Command::new("/bin/sh");
        let directory = Path::new(ours.get_program()).parent().unwrap().display();
        shell.args(["-c", &format!("PATH='{directory}':$PATH; {script}")]);
        shell.envs(
            ours.get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        shell.current_dir(self.path("")).stdin(Stdio::null());
        shell
    }

    /// Starts a detached cluster, with three nodes by default. Tries another port base if a port is
    /// taken.
    pub(crate) fn up(&self, more: &[&str]) -> Value {
        loop {
            let base = base();
            let words = [&["up", "-d", "--port-base", &base], more].concat();
            let (code, mut envelope) = self.json(&words);
            if envelope["error"]["code"] == "PORT_TAKEN" {
                continue;
            }
            assert_eq!(code, 0, "{envelope}");
            return envelope["data"].take();
        }
    }

    /// Removes and returns the panics of all clusters that this user has had, also of temporary ones.
    pub(crate) fn take_panics(&self) -> String {
        let files = std::fs::read_dir(self.path("data/chronik-dev/panics"));
        let take = |file: std::io::Result<std::fs::DirEntry>| {
            let path = file.unwrap().path();
            let text = std::fs::read_to_string(&path).unwrap();
            std::fs::remove_file(path).unwrap();
            text
        };
        files.into_iter().flatten().map(take).collect()
    }

    /// Starts a command without waiting for its end.
    pub(crate) fn spawn(&self, words: &[&str]) -> Foreground {
        Foreground::spawn(self.command(words))
    }
}

impl Foreground {
    pub(crate) fn spawn(mut command: Command) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap()).lines();
        let stderr = BufReader::new(child.stderr.take().unwrap()).lines();
        Self {
            child,
            stdout,
            stderr,
        }
    }

    /// Waits for the READY line.
    pub(crate) fn ready(&mut self) -> String {
        match self.stdout.next() {
            Some(line) => line.unwrap(),
            None => panic!(
                "no READY: {}",
                self.stderr.by_ref().flatten().collect::<String>()
            ),
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
    }
}

impl Drop for User {
    fn drop(&mut self) {
        let output = self.run(&["down", "--all"]);
        if !std::thread::panicking() {
            assert_eq!(
                self.take_panics(),
                "",
                "a node or a supervisor has panicked"
            );
            assert!(output.status.success(), "{}", describe_output(&output));
        }
    }
}

impl Drop for Foreground {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The exit code and the output of a command, for assertion messages.
pub(crate) fn describe_output(output: &Output) -> String {
    format!(
        "exit {:?}\n{}{}",
        output.status.code(),
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// The commands that a long help lists, under "Commands" or under the headings of the top level. The top level also
/// gets the commands that it leaves out, but that a user may have to type.
pub(crate) fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let unlisted = help
        .contains("Start here:")
        .then_some(["repair", "engine", "node"]);
    help.lines()
        .skip_while(|line| !["Commands:", "Start here:"].contains(line))
        .take_while(|line| !["Options:", "Which command judges what:"].contains(line))
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !["", "help"].contains(name))
        .chain(unlisted.into_iter().flatten())
}

/// Returns a new port base at each call, below the ephemeral port range. The ports of the cluster and of its first three
/// nodes are free: the clusters of other tests, such as those with random ports, are in the same range.
pub(crate) fn base() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let mut bases = std::iter::repeat_with(|| {
        let turn = u32::from(NEXT.fetch_add(1, Ordering::Relaxed));
        16_000 + (std::process::id() * 61 + turn * 407) % 12_000
    })
    .take(100);
    let ports = |base: u32| {
        [0, 100, 200, 300]
            .into_iter()
            .flat_map(move |node| base + node..base + node + 4)
    };
    bases
        .find(|base| ports(*base).all(is_free))
        .expect("no port base is free")
        .to_string()
}

/// Binds without listening. A child that another test is starting has a copy of the socket until its
/// `exec`, and the copy of a listener would block the port.
fn is_free(port: u32) -> bool {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], port as u16).into()).is_ok()
}

/// The pids of the nodes in the output of `status`.
pub(crate) fn pids(status: &Value) -> Vec<i32> {
    let nodes = status["nodes"].as_array().unwrap();
    let pid = |node: &Value| i32::try_from(node["pid"].as_i64()?).ok();
    nodes.iter().filter_map(pid).collect()
}

pub(crate) fn supervisor(status: &Value) -> i32 {
    i32::try_from(status["supervisor_pid"].as_i64().unwrap()).unwrap()
}

/// Waits at most `within` until none of the processes runs.
pub(crate) fn gone_within(pids: &[i32], within: Duration) {
    let deadline = Instant::now() + within;
    while let Some(pid) = pids.iter().find(|pid| runs(**pid)) {
        assert!(
            Instant::now() < deadline,
            "process {pid} still runs after {within:?}"
        );
        std::thread::yield_now();
    }
}

/// Whether a process runs. A zombie does not count, because an orphan may never be reaped. But if
/// only the main thread has exited, the process still holds its files and counts as running.
pub(crate) fn runs(pid: i32) -> bool {
    let pid = sysinfo::Pid::from_u32(pid.cast_unsigned());
    let system = processes(
        ProcessesToUpdate::Some(&[pid]),
        ProcessRefreshKind::nothing().with_tasks(),
    );
    system.process(pid).is_some_and(|process| {
        let has_threads = process.tasks().is_some_and(|threads| !threads.is_empty());
        has_threads
            || !matches!(
                process.status(),
                ProcessStatus::Zombie | ProcessStatus::Dead
            )
    })
}

fn processes(which: ProcessesToUpdate<'_>, details: ProcessRefreshKind) -> System {
    let mut system = System::new().unwrap();
    system.refresh_processes_specifics(which, false, details);
    system
}

/// The running processes for whose arguments and environment a condition holds. It gets each of the
/// two as words that are separated by spaces.
pub(crate) fn processes_with(holds: impl Fn(&str, &str) -> bool) -> Vec<i32> {
    let details = ProcessRefreshKind::nothing().without_tasks();
    let details = details
        .with_cmd(UpdateKind::Always)
        .with_environ(UpdateKind::Always);
    let text = |words: &[OsString]| words.join(" ".as_ref()).to_string_lossy().into_owned();
    let system = processes(ProcessesToUpdate::All, details);
    system
        .processes()
        .values()
        .filter(|process| holds(&text(process.cmd()), &text(process.environ())))
        .map(|process| process.pid().as_u32().cast_signed())
        .filter(|pid| runs(*pid))
        .collect()
}

/// The pids of nodes whose spec file is below a directory.
pub(crate) fn nodes_under(directory: &Path) -> Vec<i32> {
    let directory = directory.to_str().unwrap();
    processes_with(|words, _| words.contains(" node --spec ") && words.contains(directory))
}

impl User {
    /// Runs a shell script in the user's directory, and returns its stdout. Each of its commands must succeed.
    pub(crate) fn script(&self, script: &str) -> String {
        let output = self
            .shell(&format!("set -e; {script}"))
            .current_dir(self.path(""))
            .output()
            .expect("sh runs");
        assert!(
            output.status.success(),
            "{script}: {}",
            describe_output(&output)
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a shell command in the user's directory. It must exit with `exit`, and print `text`.
    pub(crate) fn expect(&self, command: &str, exit: i32, text: &str) {
        let output = self.script(&format!("({command}) 2>&1 && echo exit 0 || echo exit $?"));
        assert!(
            output.contains(text) && output.ends_with(&format!("exit {exit}\n")),
            "{command}: {output}"
        );
    }
}
