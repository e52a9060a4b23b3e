use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Barrier;
use std::time::Duration;

use chronik_model::defaults::PORT_BASE;
use chronik_model::{NodeId, PortPlan, Service};
use tempfile::TempDir;

use super::*;

fn locks() -> (TempDir, PortLocks) {
    let place = tempfile::tempdir().unwrap();
    let locks = PortLocks::open(&place.path().join("ports")).unwrap();
    (place, locks)
}

fn random(locks: &PortLocks, nodes: usize) -> PortLease {
    acquire(locks, nodes, &SearchPortUse::On.into(), PlanPolicy::Random)
        .unwrap()
        .lease
}

fn numbers(plan: &PortPlan) -> BTreeSet<u16> {
    plan.all().map(|planned| planned.port).collect()
}

fn dial(address: SocketAddr) -> std::io::Result<TcpStream> {
    TcpStream::connect_timeout(&address, Duration::from_secs(5))
}

fn taken(result: Result<PortLease, LeaseError>) -> PortTaken {
    match result {
        Err(LeaseError::Taken(taken)) => taken,
        other => panic!("expected a taken port, got {other:?}"),
    }
}

#[test]
fn a_reserved_port_refuses_connections_before_its_node_listens() {
    let (_place, locks) = locks();
    let lease = random(&locks, 1);
    let ports = lease.plan().ports_of(NodeId(1));
    for (_, port) in ports.services() {
        for family in families() {
            let error = dial(family.address(port)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        }
    }
}

#[tokio::test]
async fn a_port_stays_reserved_for_the_cluster_after_its_node_exits() {
    let (_place, locks) = locks();
    let lease = random(&locks, 1);
    let port = lease.plan().ports_of(NodeId(1)).kafka;
    for _life in 0..2 {
        let listeners = bind_loopback(port).unwrap();
        for listener in listeners {
            let address = listener.local_addr().unwrap();
            let client = dial(address).unwrap();
            let (served, _) = listener.accept().await.unwrap();
            // The node's side closes first, so that TIME_WAIT is on the port itself.
            drop(served);
            drop(listener);
            drop(client);
            let error = dial(address).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        }
        let second = taken(super::lease(&locks, lease.plan().clone()));
        assert_eq!((second.port, second.service), (port, Service::Kafka));
        assert_eq!(second.holder.unwrap().pid, std::process::id());
    }
}

#[tokio::test]
async fn connections_in_time_wait_do_not_block_a_port_reservation() {
    let (_place, locks) = locks();
    let first = random(&locks, 1);
    let plan = first.plan().clone();
    for listener in bind_loopback(plan.ports_of(NodeId(1)).kafka).unwrap() {
        let client = dial(listener.local_addr().unwrap()).unwrap();
        drop(listener.accept().await.unwrap());
        drop(client);
    }
    drop(first);
    super::lease(&locks, plan).unwrap();
}

#[tokio::test]
async fn a_port_can_be_reserved_while_old_connections_on_it_are_in_time_wait() {
    let (_place, locks) = locks();
    let first = random(&locks, 1);
    let plan = first.plan().clone();
    drop(first);
    for family in families() {
        // std sets SO_REUSEADDR and not SO_REUSEPORT, as most servers do.
        let listener = TcpListener::bind(family.address(plan.ports_of(NodeId(1)).kafka)).unwrap();
        let client = dial(listener.local_addr().unwrap()).unwrap();
        drop(listener.accept().unwrap());
        drop(client);
    }
    super::lease(&locks, plan).unwrap();
}

#[test]
fn launchers_with_different_lock_directories_cannot_reserve_the_same_port() {
    if !chronik_platform::HOLDS_PORTS {
        return;
    }
    let (_place, mine) = locks();
    let (_elsewhere, theirs) = locks();
    let lease = random(&mine, 1);
    let second = taken(super::lease(&theirs, lease.plan().clone()));
    assert_eq!(second.port, lease.plan().ports_of(NodeId(1)).kafka);
}

#[test]
fn a_port_bound_on_either_ipv4_or_ipv6_cannot_be_reserved() {
    for family in families() {
        let (_place, locks) = locks();
        let lease = random(&locks, 1);
        let plan = lease.plan().clone();
        drop(lease);
        let ports = plan.ports_of(NodeId(1));
        let _stranger = TcpListener::bind(family.address(ports.metrics.unwrap())).unwrap();
        let found = taken(super::lease(&locks, plan));
        assert_eq!(
            (found.port, found.service),
            (ports.metrics.unwrap(), Service::Metrics)
        );
        assert_eq!(found.node, Some(NodeId(1)));
        assert_eq!(found.holder.unwrap().pid, std::process::id());
    }
}

#[test]
fn a_raft_port_can_be_reserved_on_ipv4_even_if_it_is_in_use_on_ipv6() {
    if families().len() < 2 {
        return;
    }
    let (_place, locks) = locks();
    let lease = random(&locks, 1);
    let plan = lease.plan().clone();
    drop(lease);
    let _stranger = TcpListener::bind(Family::V6.address(plan.ports_of(NodeId(1)).raft)).unwrap();
    super::lease(&locks, plan).unwrap();
}

#[test]
fn a_port_reservation_that_fails_on_one_port_releases_the_others() {
    let (_place, locks) = locks();
    let lease = random(&locks, 2);
    let plan = lease.plan().clone();
    drop(lease);
    let last = plan.ports_of(NodeId(2)).search.unwrap();
    let stranger = TcpListener::bind(Family::V4.address(last)).unwrap();
    assert_eq!(taken(super::lease(&locks, plan.clone())).port, last);
    drop(stranger);
    let again = super::lease(&locks, plan).unwrap();
    assert_eq!(numbers(again.plan()).len(), 10);
}

#[test]
fn concurrent_launchers_get_disjoint_ports() {
    let (_place, locks) = locks();
    for _round in 0..20 {
        let start = Barrier::new(2);
        let launch = || {
            start.wait();
            acquire(&locks, 3, &SearchPortUse::On.into(), PlanPolicy::Default).unwrap()
        };
        let (one, two) = std::thread::scope(|scope| {
            let one = scope.spawn(launch);
            let two = scope.spawn(launch);
            (one.join().unwrap(), two.join().unwrap())
        });
        let mine = numbers(one.lease.plan());
        let theirs = numbers(two.lease.plan());
        assert!(mine.is_disjoint(&theirs), "{mine:?} {theirs:?}");
        assert_ne!(one.moved_by, two.moved_by);
        for acquired in [&one, &two] {
            assert_eq!(
                acquired.lease.plan().bootstrap,
                PORT_BASE + acquired.moved_by
            );
        }
    }
}

#[test]
fn reserving_ports_fails_if_the_requested_base_port_is_taken() {
    let (_place, locks) = locks();
    let lease = random(&locks, 1);
    let base = lease.plan().ports_of(NodeId(1)).kafka;
    let asked = acquire(
        &locks,
        1,
        &SearchPortUse::Off.into(),
        PlanPolicy::Asked(base),
    );
    let found = taken(asked.map(|acquired| acquired.lease));
    assert_eq!(found.port, base);
    let text = found.to_string();
    let start = format!("port {base} (kafka of node-1) is taken by process ");
    assert!(text.starts_with(&start), "{text}");
}

#[test]
fn checking_for_port_conflicts_reports_every_port_in_use_and_reserves_none() {
    let (_place, locks) = locks();
    let lease = random(&locks, 2);
    let plan = lease.plan().clone();
    assert_eq!(find_taken(&locks, &plan).unwrap().len(), 10);
    drop(lease);
    let ports = plan.ports_of(NodeId(2));
    let _stranger = TcpListener::bind(Family::V4.address(ports.raft)).unwrap();
    let found = find_taken(&locks, &plan).unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(
        (found[0].port, found[0].node),
        (ports.raft, Some(NodeId(2)))
    );
    assert!(find_taken(&locks, &plan).is_ok());
}

#[test]
fn ports_reserved_for_a_hundred_nodes_are_all_distinct() {
    let (_place, locks) = locks();
    let lease = random(&locks, 100);
    assert_eq!(numbers(lease.plan()).len(), 402);
}
