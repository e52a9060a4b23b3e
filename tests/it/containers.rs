//! The listener for containers. A second loopback address stands for the bridge; `compat/run compose` has a real one.

use std::io::{Read, Write};
use std::net::TcpStream;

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
