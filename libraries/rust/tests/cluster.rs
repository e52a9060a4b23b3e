use std::path::Path;
use std::time::Duration;

use chronik_test::{Cluster, Error, Options, Requests};

#[test]
fn a_producer_survives_a_leader_kill() -> Result<(), Error> {
    let cluster = Cluster::start(Options::default())?;
    cluster.command(&["topic", "create", "orders"])?;
    cluster.command(&["produce", "orders", "--count", "10"])?;
    cluster.kill("leader:orders/0")?;
    assert_eq!(cluster.command(&["status"])?["state"], "degraded");
    cluster.command(&["produce", "orders", "--count", "10", "--acks", "1"])?;
    cluster.heal()?;
    assert_eq!(cluster.command(&["status"])?["state"], "ready");

    let verdict = cluster.verdict(&[])?;
    assert!(verdict.passed(), "{verdict}");
    let strict = cluster.verdict(&["--strict"])?;
    assert_eq!(strict.data["verdict"], "fail", "acks=1 is a warning");
    Ok(())
}

#[test]
fn no_traffic_does_not_pass_and_close_removes_the_cluster() -> Result<(), Error> {
    let cluster = Cluster::start(Options {
        nodes: Some(1),
        like: Some("kafka"),
    })?;
    assert!(!cluster.verdict(&[])?.passed());
    let status = cluster.command(&["status"])?;
    assert_eq!(status["bootstrap"], cluster.bootstrap_servers());
    cluster.close();
    assert!(!Path::new(status["directory"].as_str().unwrap()).exists());
    Ok(())
}

#[test]
fn errors_have_a_message_and_hints() -> Result<(), Error> {
    let cluster = Cluster::start(Options::default())?;
    let text = cluster.kill("9").unwrap_err().to_string();
    assert!(text.contains("node-9") && text.contains("hint: "), "{text}");
    let options = Options {
        nodes: Some(0),
        like: None,
    };
    assert_eq!(Cluster::start(options).unwrap_err().code, "USAGE");
    Ok(())
}

#[test]
fn each_fault_has_a_method() -> Result<(), Error> {
    let cluster = Cluster::start(Options::default())?;
    cluster.heal_fault(cluster.pause("1")?[0])?;
    cluster.heal_fault(cluster.slow_disk("1", Duration::from_millis(5))?)?;
    cluster.heal_fault(cluster.deliver_late("end-txn", Requests::default())?)?;
    cluster.fill_disk("1")?;
    cluster.stop("3")?;
    cluster.damage_disk("3")?;
    cluster.lose_disk("3")?;
    cluster.pause("2")?;
    cluster.partition(&["1", "2,3"])?;
    cluster.slow("client", "1", Duration::from_millis(5))?;
    cluster.reset_connections("1", "3")?;
    cluster.lose_response("produce", Requests::default())?;
    cluster.fail(
        "fetch",
        "NOT_LEADER_OR_FOLLOWER",
        Requests {
            topic: Some("orders"),
            client: Some("billing"),
            count: Some(2),
        },
    )?;
    cluster.heal_fault(cluster.cut("1", "2")?)?;
    let faults = cluster.command(&["faults"])?;
    let active: Vec<_> = faults
        .as_array()
        .unwrap()
        .iter()
        .map(|active| active["fault"].clone())
        .collect();
    assert_eq!(
        active,
        [
            "disk-full node-1",
            "stop node-3",
            "pause node-2",
            "partition node-1 | node-2,node-3",
            "slow client=node-1 5ms",
            "reset node-1=node-3",
            "lose-response produce",
            "fail fetch NOT_LEADER_OR_FOLLOWER --topic orders --client billing --count 2",
        ]
    );
    cluster.reset()?;
    assert_eq!(cluster.command(&["faults"])?.to_string(), "[]");
    Ok(())
}
