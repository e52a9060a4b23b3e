//! `up`, `run` and `scenario` share the options of a cluster, and ignore none of them.

use crate::support::user::{User, base, describe_output};

#[test]
fn the_run_command_reads_cluster_options_from_flags_or_environment_variables() {
    let user = User::new();
    let script = "sh -c 'echo $BOOTSTRAP_SERVERS; chronik-dev topic create t; chronik-dev topic describe t --json'";
    for form in [
        "chronik-dev run --nodes 1 --port-base PORT_NUMBER --set num.partitions=7",
        "CHRONIK_NODES=1 CHRONIK_PORT_BASE=PORT_NUMBER CHRONIK_SET=num.partitions=7 chronik-dev run",
    ] {
        let port = base();
        let output = user
            .shell(&format!(
                "{} -- {script}",
                form.replace("PORT_NUMBER", &port)
            ))
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        let (address, topic) = stdout
            .split_once('\n')
            .unwrap_or_else(|| panic!("{}", describe_output(&output)));
        assert_eq!(address, format!("127.0.0.1:{port}"));
        let topic: serde_json::Value = serde_json::from_str(topic).unwrap();
        assert_eq!(topic["data"]["partitions"].as_array().unwrap().len(), 7);
    }
}

#[test]
fn the_scenario_command_rejects_options_that_conflict_with_the_running_cluster() {
    let user = User::new();
    let status = user.up(&["--nodes", "1"]);
    let taken = status["nodes"][0]["ports"]["kafka"].to_string();
    user.fails(
        &["scenario", "clean-startup", "--port-base", &taken],
        5,
        "is taken",
    );
    let existing = ["scenario", "clean-startup", "--cluster", "dev"];
    for (variable, value) in [
        ("CHRONIK_NODES", "3"),
        ("CHRONIK_PORT_BASE", "1234"),
        ("CHRONIK_SET", "num.partitions=7"),
    ] {
        let output = user
            .command(&existing)
            .env(variable, value)
            .output()
            .unwrap();
        assert!(
            output.status.code() == Some(2) && describe_output(&output).contains(variable),
            "{}",
            describe_output(&output)
        );
    }
    user.ok(&[&existing[..], &["--nodes", "1", "--port-base", &taken]].concat());
}

#[test]
fn settings_from_the_environment_still_apply_when_the_set_flag_adds_others() {
    let user = User::new();
    let variables = "CHRONIK_NODES= CHRONIK_ENGINE= CHRONIK_SET=num.partitions=7";
    let script = "chronik-dev topic create t; chronik-dev topic describe t --json";
    let run =
        format!("{variables} chronik-dev run --set log.retention.ms=1000 -- sh -c '{script}'");
    let output = user.shell(&run).output().unwrap();
    let topic = serde_json::from_slice::<serde_json::Value>(&output.stdout);
    let topic = topic.unwrap_or_else(|_| panic!("{}", describe_output(&output)));
    assert_eq!(topic["data"]["partitions"].as_array().unwrap().len(), 7);
}
