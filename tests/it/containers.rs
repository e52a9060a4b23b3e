//! The listener for containers. A second loopback address stands for the bridge; `compat/run containers` has a real one.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use crate::support::user::{User, base};

const BRIDGE: &str = "127.0.0.2";

fn registry_response(port: u16, host: &str) -> String {
    let mut stream = TcpStream::connect((BRIDGE, port)).unwrap();
    write!(stream, "GET /subjects HTTP/1.0\r\nHost: {host}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn the_bootstrap_address_works_whichever_node_is_down() {
    let user = User::new();
    let port = base();
    user.file("chronik.toml", &format!("port_base = {port}\n[containers]\nlisten = '{BRIDGE}'\nkafka = ['{BRIDGE}:{port}']\n[topics.orders]"));
    for node in 1..=3 {
        user.script(&format!("chronik-dev up -d; chronik-dev kill {node}; chronik-dev produce orders --count 1 --bootstrap {BRIDGE}:{port}"));
    }
    let list = format!("chronik-dev topic list --bootstrap {BRIDGE}:{port}");
    user.script(&format!(
        "chronik-dev up -d; chronik-dev pause 3; {list}; {list}; {list}"
    ));
    user.expect("chronik-dev down; chronik-dev run -- sh -c 'chronik-dev topic list --bootstrap $CONTAINER_BOOTSTRAP_SERVERS'", 0, "orders");
}

#[test]
fn a_stored_cluster_serves_the_registry_to_containers_until_that_is_turned_off() {
    let user = User::new();
    let port: u16 = base().parse().unwrap();
    user.file("chronik.toml", &format!("nodes = 1\nport_base = {}\nschema_registry = true\ncontainers.schema_registry = ['registry:{port}']", base()));
    user.script(&format!(
        "chronik-dev up -d --listen-containers={BRIDGE}; chronik-dev down; chronik-dev up -d"
    ));
    assert!(registry_response(port, "registry").ends_with("[]"));
    assert!(registry_response(port, "evil.example").contains("403 Forbidden"));
    user.expect(
        "chronik-dev down; chronik-dev up -d --listen-containers=false",
        0,
        "no longer listens",
    );
    assert!(TcpStream::connect((BRIDGE, port)).is_err());
}

#[test]
fn a_missing_address_is_a_warning_in_the_file_and_an_error_as_an_option() {
    let user = User::new();
    user.file("chronik.toml", "nodes = 1\ncontainers.listen = '192.0.2.1'");
    user.expect("chronik-dev run -- true", 0, "containers cannot connect");
    user.expect(
        "chronik-dev run --listen-containers=192.0.2.1 -- true",
        5,
        "not an address of this machine",
    );
}

/// Imitates the forwarder of the project in `directory`, and returns the connection if the cluster accepts it.
fn forward(user: &User, directory: &str, key: &str, port: u16) -> Option<TcpStream> {
    let route = user.script(&format!("cat {directory}/.chronik/route"));
    let words: Vec<_> = route.split(' ').collect();
    let mut stream = TcpStream::connect(format!("{}:{}", words[0], words[1])).unwrap();
    let request = [
        &[4, 1][..],
        &port.to_be_bytes(),
        &[0; 4],
        key.as_bytes(),
        &[0],
    ]
    .concat();
    stream.write_all(&request).unwrap();
    let mut reply = [0; 8];
    stream.read_exact(&mut reply).unwrap();
    (reply[1] == 90).then_some(stream)
}

#[test]
fn a_forwarder_reaches_only_the_cluster_of_its_own_project() {
    let user = User::new();
    let port: u16 = base().parse().unwrap();
    for (directory, key) in [("shop", "a1"), ("blog", "b2")] {
        let containers = format!(
            "listen = '{BRIDGE}'\nforwarder = true\nkafka = ['kafka:29092']\nschema_registry = ['registry:{port}']"
        );
        user.script(&format!("mkdir {directory}"));
        user.file(
            &format!("{directory}/chronik.toml"),
            &format!(
                "port_base = {}\nschema_registry = true\n[containers]\n{containers}",
                base()
            ),
        );
        user.script(&format!(
            "cd {directory}; chronik-dev up -d; touch .chronik/keys/{key}"
        ));
    }
    TcpListener::bind(("0.0.0.0", port))
        .expect("the registry's port in the compose network is free on the host");
    assert!(forward(&user, "blog", "b2", 29092).is_some());
    for key in ["a1", "", "../route"] {
        assert!(forward(&user, "blog", key, 29092).is_none(), "{key}");
    }

    user.script("cd shop; chronik-dev kill 1");
    assert!(forward(&user, "shop", "a1", 31001).is_none());
    assert!(forward(&user, "shop", "a1", 31002).is_some());
    let mut registry = forward(&user, "shop", "a1", port).unwrap();
    write!(registry, "GET /subjects HTTP/1.0\r\nHost: registry\r\n\r\n").unwrap();
    assert!(std::io::read_to_string(registry).unwrap().ends_with("[]"));
    user.expect(
        "cd shop; chronik-dev run -- true",
        0,
        "kafka:29092 does not lead to this cluster",
    );
    assert!(forward(&user, "shop", "a1", 29092).is_some());
}

#[test]
fn a_port_cannot_be_advertised_with_two_hosts() {
    let command = format!(
        "chronik-dev run --listen-containers={BRIDGE} --advertise localhost:9092,kafka:9092 -- true"
    );
    User::new().expect(&command, 2, "port 9092 twice");
}

#[test]
fn a_health_check_without_a_request_is_not_recorded_as_a_client() {
    let user = User::new();
    let status = user.up(&["--client-links"]);
    let mut check = TcpStream::connect(status["bootstrap"].as_str().unwrap()).unwrap();
    check.shutdown(Shutdown::Write).unwrap();
    assert_eq!(check.read(&mut [0]).unwrap(), 0);
    let (_, verdict) = user.json(&["verdict"]);
    assert_eq!(
        verdict["data"]["clients"],
        serde_json::json!([]),
        "{verdict}"
    );
}
