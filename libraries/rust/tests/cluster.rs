use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chronik_test::{Cluster, Error, Options, Requests, Topic};
use serde_json::json;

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
        ..Options::default()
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
        ..Options::default()
    };
    assert_eq!(Cluster::start(options).unwrap_err().code, "USAGE");
    Ok(())
}

#[test]
fn each_fault_has_a_method() -> Result<(), Error> {
    let cluster = Cluster::start(Options::default())?;
    cluster.heal_fault(cluster.pause("1")?[0])?;
    cluster.heal_fault(cluster.slow_disk("1", Duration::from_millis(5))?[0])?;
    cluster.heal_fault(cluster.deliver_late("end-txn", Requests::default())?)?;
    cluster.fill_disk("1")?;
    cluster.stop("3")?;
    cluster.damage_disk("3")?;
    cluster.lose_disk("3")?;
    cluster.pause("2")?;
    cluster.partition(&["1"])?;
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
    let faults = cluster.command(&["status"])?["faults"].take();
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
            "partition node-1 node-2,node-3",
            "slow client node-1 5ms",
            "reset node-1 node-3",
            "lose-response produce",
            "fail fetch NOT_LEADER_OR_FOLLOWER --topic orders --client billing --count 2",
        ]
    );
    cluster.reset()?;
    assert_eq!(cluster.command(&["status"])?["faults"].to_string(), "[]");
    Ok(())
}

#[test]
fn settings_and_topics_survive_a_reset() -> Result<(), Error> {
    let prices = Topic::new("prices")
        .partitions(2)
        .replication_factor(1)
        .config("cleanup.policy", "compact");
    let cluster = Cluster::start(Options {
        settings: &[("num.partitions", "4")],
        topics: &[Topic::new("orders"), prices],
        ..Options::default()
    })?;
    for _ in 0..2 {
        let orders = cluster.command(&["topic", "describe", "orders"])?;
        assert_eq!(orders["partitions"].as_array().unwrap().len(), 4);
        let prices = cluster.command(&["topic", "describe", "prices"])?;
        let partitions = prices["partitions"].as_array().unwrap();
        assert_eq!(partitions.len(), 2);
        assert_eq!(partitions[0]["replicas"].as_array().unwrap().len(), 1);
        let compact = json!({"name": "cleanup.policy", "source": "topic", "value": "compact"});
        assert!(prices["configs"].as_array().unwrap().contains(&compact));
        cluster.reset()?;
    }
    Ok(())
}

#[test]
fn a_secure_cluster_has_client_settings_and_a_registry() -> Result<(), Error> {
    let cluster = Cluster::start(Options {
        nodes: Some(1),
        schema_registry: true,
        sasl: true,
        tls: true,
        ..Options::default()
    })?;
    let config = cluster.client_config()?;
    assert_eq!(config["bootstrap.servers"], cluster.bootstrap_servers());
    assert_eq!(config["security.protocol"], "SASL_SSL");
    assert_eq!(
        config["sasl.password"],
        cluster.env()["KAFKA_SASL_PASSWORD"]
    );
    let url = cluster.schema_registry_url().unwrap();
    TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
    Ok(())
}

#[test]
#[ignore = "compat/libraries.py runs this test under `chronik-dev run`"]
fn tests_share_the_cluster_of_run() -> Result<(), Error> {
    let orders = Topic::new("orders")
        .partitions(2)
        .replication_factor(3)
        .config("retention.ms", "-1");
    let options = Options {
        topics: &[orders],
        ..Options::default()
    };
    let cluster = Cluster::start(options)?;
    let other = Cluster::start(options)?;
    cluster.command(&["produce", "orders", "--count", "10"])?;
    let delay = Duration::from_millis(1);
    cluster.slow("client", "1", delay)?;
    let foreign = cluster.command(&["status"])?["faults"].take();
    other.slow("client", "3", delay)?;
    other.command(&["kill", "3"])?;
    cluster.heal_fault(other.slow("client", "2", delay)?)?;
    assert_eq!(other.reset().unwrap_err().code, "PRECONDITION");
    other.close();
    assert_eq!(cluster.command(&["status"])?["faults"], foreign);
    cluster.close();
    let nodes = Some(5);
    let error = Cluster::start(Options { nodes, ..options }).unwrap_err();
    assert!(error.message.contains("nodes"), "{error}");
    let topics = &[Topic::new("orders").partitions(5)];
    let error = Cluster::start(Options { topics, ..options }).unwrap_err();
    assert_eq!(error.message, "topic orders exists without --partitions=5");
    Ok(())
}

#[test]
#[ignore = "compat/containers.py runs this test with Docker"]
fn a_container_reaches_the_cluster() -> Result<(), Error> {
    let cluster = Cluster::start(Options {
        topics: &[Topic::new("orders")],
        containers: true,
        ..Options::default()
    })?;
    let address = cluster.container_bootstrap_servers().unwrap();
    let status = Command::new("docker")
        .args(["run", "--rm", &std::env::var("KCAT_IMAGE").unwrap()])
        .args(["kcat", "-b", address, "-Ce", "-t", "orders"])
        .status();
    assert!(status.unwrap().success());
    Ok(())
}
