//! `scenario --bootstrap --fault-commands`. The commands are those of chronik-dev itself.

use nix::sys::signal::Signal;

use crate::TURN;
use crate::support::user::{User, describe_output};
use crate::support::wait::until;

/// Starts a cluster, and returns the arguments of a scenario for it. `@` is the program.
fn scenario(user: &User, commands: &str) -> [String; 6] {
    let bootstrap = user.up(&[])["bootstrap"].take();
    let commands = commands.replace('@', env!("CARGO_BIN_EXE_chronik-dev"));
    let file = user.file("remote.toml", &commands);
    [
        "scenario",
        "leader-failover",
        "--bootstrap",
        bootstrap.as_str().unwrap(),
        "--fault-commands",
        &file,
    ]
    .map(String::from)
}

fn run(user: &User, commands: &str) -> String {
    describe_output(&user.run(&scenario(user, commands).each_ref().map(String::as_str)))
}

#[test]
fn a_scenario_runs_and_prints_the_user_supplied_kill_and_start_commands() {
    let _turn = TURN.blocking_lock();
    let said = run(&User::new(), "kill = '@ kill {id}'\nstart = '@ start {id}'");
    assert!(
        said.starts_with("exit Some(0)") && said.contains("Failover in"),
        "{said}"
    );
    assert_eq!(said.matches(" $ ").count(), 2, "{said}");
}

#[test]
fn a_scenario_passes_if_the_custom_kill_command_also_restarts_the_broker() {
    let _turn = TURN.blocking_lock();
    // A node leads its partitions again five seconds after its return.
    let said = run(
        &User::new(),
        "kill = '@ kill {id}; @ start {id}; sleep 9'\nstart = 'true'",
    );
    assert!(said.starts_with("exit Some(0)"), "{said}");
}

#[test]
fn a_scenario_runs_the_custom_start_command_after_a_failed_kill_command() {
    let _turn = TURN.blocking_lock();
    for (kill, why) in [
        ("echo denied >&2; false", "denied"),
        ("sleep 60", "did not end within 1s"),
        ("true", "still answers"),
    ] {
        let user = User::new();
        let said = run(
            &user,
            &format!("timeout = '1s'\nkill = '{kill}'\nstart = 'touch $TMPDIR/undone'"),
        );
        assert!(
            said.starts_with("exit Some(5)") && said.contains(why),
            "{said}"
        );
        assert!(user.path("tmp/undone").exists());
    }
}

#[test]
fn a_custom_kill_command_is_rejected_without_a_start_command() {
    let _turn = TURN.blocking_lock();
    let said = run(&User::new(), "kill = '@ kill {id}'");
    assert!(
        said.starts_with("exit Some(2)") && said.contains("kill and start"),
        "{said}"
    );
}

#[tokio::test]
async fn a_node_killed_by_a_custom_command_is_restarted_even_if_the_scenario_process_dies() {
    let _turn = TURN.lock().await;
    let user = User::new();
    let words = scenario(
        &user,
        "kill = '@ kill {id}; touch $TMPDIR/killed; sleep 60'\nstart = '@ start {id}'",
    );
    let running = user.spawn(&words.each_ref().map(String::as_str));
    let killed = user.path("tmp/killed");
    until("a node is killed", async || {
        killed.metadata().map_err(|error| error.to_string())
    })
    .await;
    running.signal(Signal::SIGKILL);
    until("all nodes are ready", async || {
        match user.json(&["status", "--exit-code"]) {
            (0, _) => Ok(()),
            (_, status) => Err(status.to_string()),
        }
    })
    .await;
}
