//! The launcher in CI containers and under other programs: odd directories, signals and process 1.

use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::support::user::{Foreground, User, base, describe_output, gone_within};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn the_run_command_works_without_a_writable_home_directory() {
    let user = User::new();
    let mut run = user.command(&["run", "--nodes", "1", "--", "true"]);
    let output = run
        .env_remove("XDG_DATA_HOME")
        .env("HOME", "/dev/null")
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", describe_output(&output));
}

#[test]
fn the_up_command_does_not_fall_back_to_a_world_writable_data_directory() {
    let user = User::new();
    let temp = tempfile::tempdir().unwrap();
    let shared = temp.path().join("chronik-dev");
    std::fs::create_dir_all(shared.join("clusters")).unwrap();
    std::fs::set_permissions(&shared, PermissionsExt::from_mode(0o777)).unwrap();
    for words in [&["up", "-d", "--nodes", "1"][..], &["down"]] {
        let mut command = user.command(words);
        command
            .env_remove("XDG_DATA_HOME")
            .env_remove("HOME")
            .env("TMPDIR", temp.path());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", describe_output(&output));
    }
    assert!(!shared.join("clusters/dev").exists());
}

#[test]
fn the_up_command_refuses_to_start_an_engine_from_a_world_writable_file() {
    let user = User::new();
    let command = "name = 'idle'\ncommand = ['sh', '-c', 'exec sleep 60', '{id}', '{kafka}']";
    let engine = user.file("idle.toml", command);
    let up = ["up", "-d", "--nodes", "1", "--wait", "none"];
    for words in [&[&up[..], &["--engine", &engine]].concat(), &up[..]] {
        user.ok(words);
        user.ok(&["down"]);
    }
    for file in std::fs::read_dir(user.cluster()).unwrap() {
        std::fs::set_permissions(file.unwrap().path(), PermissionsExt::from_mode(0o777)).unwrap();
    }
    let said = describe_output(&user.run(&up));
    assert!(
        said.contains("another user owns it or may change it"),
        "{said}"
    );
}

#[test]
fn commands_fail_and_name_the_path_if_the_temp_or_data_directory_is_not_writable() {
    let user = User::new();
    for variable in ["TMPDIR", "XDG_DATA_HOME"] {
        for words in [&["run", "--", "true"][..], &["scenario", "clean-startup"]] {
            let output = user
                .command(words)
                .env(variable, "/dev/null/here")
                .output()
                .unwrap();
            let said = describe_output(&output);
            assert!(
                said.starts_with("exit Some(5)")
                    && said.contains("/dev/null/here")
                    && said.contains(variable),
                "{said}"
            );
        }
    }
}

#[test]
fn a_failed_run_command_keeps_the_node_logs_and_deletes_the_node_data() {
    let user = User::new();
    let dying = user.file("e.toml", "name = 'dying'\ncommand = ['false']");
    for words in [
        &["run", "--", "false"][..],
        &["run", "--engine", &dying, "--", "true"],
    ] {
        let said = describe_output(&user.run(words));
        let (_, rest) = said
            .split_once("logs are kept in ")
            .unwrap_or_else(|| panic!("{said}"));
        let node = Path::new(rest.lines().next().unwrap()).join("node-1");
        let files: Vec<_> = node
            .read_dir()
            .unwrap()
            .map(|file| file.unwrap().file_name())
            .collect();
        assert_eq!(files, ["node.log"]);
    }
    assert_eq!(user.data(&["ls"]), serde_json::json!([]));
}

#[test]
fn the_run_command_keeps_node_logs_only_if_the_user_program_fails() {
    let user = User::new();
    let run = |script: &str| {
        let script = format!(
            "chronik-dev run --nodes 1 -- sh -c '{script}' && echo passed; find tmp -name node.log"
        );
        describe_output(&user.shell(&script).output().unwrap())
    };
    let passed = run("chronik-dev down");
    assert!(
        passed.contains("passed") && !passed.contains("node.log"),
        "{passed}"
    );
    let nested = "chronik-dev run --nodes 1 -- chronik-dev up -d --cluster $CHRONIK_CLUSTER";
    let failed = run(&format!("chronik-dev down; {nested}"));
    for text in ["belongs to `run`", "logs are kept in", "node.log"] {
        assert!(failed.contains(text), "{failed}");
    }
    assert_eq!(user.data(&["ls"]), serde_json::json!([]));
}

#[test]
fn killing_the_run_command_also_kills_the_child_processes_of_the_users_program() {
    let user = User::new();
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let mut run = user.spawn(&[
            "run",
            "--nodes",
            "1",
            "--",
            "sh",
            "-c",
            // `timeout` has a process group of its own.
            "timeout 100 sh -c 'echo $$; exec sleep 100'; true",
        ]);
        let sleep = run.ready().parse().unwrap();
        run.signal(signal);
        gone_within(&[sleep, run.child.id().cast_signed()], SOON);
    }
}

/// `script` provides the terminal. The command ignores the SIGHUP of a terminal that is closed.
#[cfg(target_os = "linux")]
#[test]
fn killing_the_run_command_on_a_terminal_also_ends_its_descendant_processes() {
    let user = User::new();
    let run = r#"exec chronik-dev run --nodes 1 -- sh -c 'trap "" HUP; sleep 100 & echo pids $PPID $!; wait'"#;
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let mut command = user.shell(r#"exec script -qec "$RUN" /dev/null"#);
        command.env("RUN", run).stdin(Stdio::piped());
        let mut script = Foreground::spawn(command);
        let line = script
            .stdout
            .by_ref()
            .map(Result::unwrap)
            .find(|line| line.contains("pids "))
            .unwrap();
        let pids: Vec<i32> = line
            .split_whitespace()
            .rev()
            .take(2)
            .map(|pid| pid.parse().unwrap())
            .collect();
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pids[1]), signal).unwrap();
        gone_within(&pids, SOON);
    }
}

#[test]
fn the_run_command_passes_its_stdin_to_the_child_process() {
    let user = User::new();
    let mut command = user.command(&["run", "--nodes", "1", "--", "cat"]);
    command.stdin(Stdio::piped());
    let mut run = Foreground::spawn(command);
    run.child
        .stdin
        .take()
        .unwrap()
        .write_all(b"line\n")
        .unwrap();
    assert_eq!(run.ready(), "line");
    assert!(run.child.wait().unwrap().success());
}

#[test]
fn a_cluster_started_with_nohup_keeps_running_after_sighup() {
    let user = User::new();
    let script = format!("exec nohup chronik-dev up --nodes 1 --port-base {}", base());
    let mut up = Foreground::spawn(user.shell(&script));
    up.ready();
    up.signal(Signal::SIGHUP);
    user.ok(&["topic", "create", "orders", "--partitions", "3"]);
    user.ok(&["down"]);
    assert!(up.child.wait().unwrap().success());
}

/// Runs a script as root of new user, mount and process namespaces. `None` where they are forbidden.
fn in_container(user: &User, script: &str) -> Option<String> {
    let unshare = "unshare --user --map-root-user --mount --pid --fork --mount-proc";
    if !user
        .shell(&format!("{unshare} true"))
        .output()
        .unwrap()
        .status
        .success()
    {
        // The test runner would hide what `eprintln!` prints in a test that passes.
        let notice = b"not tested: this system allows no namespaces\n";
        io::stderr().write_all(notice).unwrap();
        return None;
    }
    let mut shell = user.shell(&format!(r#"{unshare} sh -c "$SCRIPT""#));
    Some(describe_output(
        &shell.env("SCRIPT", script).output().unwrap(),
    ))
}

#[test]
fn the_run_command_fails_if_the_temporary_directory_has_too_little_free_space() {
    let script = "mount -t tmpfs -o size=64m none $TMPDIR && chronik-dev run -- true";
    let user = User::new();
    if let Some(said) = in_container(&user, script) {
        let expected = format!("{} has 63 MiB free", user.path("tmp").display());
        assert!(
            said.starts_with("exit Some(5)") && said.contains(&expected),
            "{said}"
        );
    }
}

#[test]
fn the_run_command_reaps_orphaned_processes_when_it_is_pid_1() {
    let orphan = "pid=$(true & echo $!); while kill -0 $pid; do sleep 0.01; done; exit 42";
    let script = format!("exec chronik-dev run --nodes 1 -- timeout 20 sh -c '{orphan}'");
    if let Some(said) = in_container(&User::new(), &script) {
        assert!(said.starts_with("exit Some(42)"), "{said}");
    }
}

#[test]
fn the_run_command_fails_if_tmpdir_is_not_valid_utf_8() {
    let script = r#"TMPDIR="$TMPDIR/$(printf '\377')" chronik-dev run -- true"#;
    let said = describe_output(&User::new().shell(script).output().unwrap());
    assert!(
        said.starts_with("exit Some(5)") && said.contains("not valid UTF-8"),
        "{said}"
    );
}

#[test]
fn killing_the_run_command_terminates_a_user_program_that_has_just_started() {
    let user = User::new();
    let script = "echo $$; kill -s KILL $PPID; exec sleep 100";
    for _ in 0..10 {
        let mut run = user.spawn(&["run", "--nodes", "1", "--", "sh", "-c", script]);
        gone_within(&[run.ready().parse().unwrap()], SOON);
    }
}

#[test]
fn the_run_command_shuts_down_its_cluster_even_if_the_supervisor_got_sigstop() {
    let user = User::new();
    let script = r#"kill -s STOP $(pgrep -P $PPID -f "chronik-dev supervis[e]")"#;
    let output = user
        .shell(&format!("chronik-dev run --nodes 1 -- sh -c '{script}'"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", describe_output(&output));
    assert_eq!(user.data(&["ls"]), serde_json::json!([]));
}

/// GNU `env` changes the signals.
#[cfg(target_os = "linux")]
#[test]
fn the_run_command_resets_signals_that_its_parent_blocked_or_ignored() {
    let user = User::new();
    let run = "chronik-dev run --nodes 1 -- perl -e 'kill TERM => $$'";
    let mut shell = user.shell(&format!(
        "env --ignore-signal=CHLD --block-signal=TERM {run}"
    ));
    let output = shell.output().unwrap();
    assert_eq!(
        output.status.code(),
        Some(143),
        "{}",
        describe_output(&output)
    );
}
