use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chronik_model::{NodeId, NodePorts, PortPlan};
use tokio::net::{TcpListener, TcpStream};

use super::{ONE, TWO, expect_text, is_reset, is_silent, soon, write_text};
use crate::api::{LinkEffect, LinkFault};
use crate::relay::peers::Relays;
use crate::relay::peers::link_probe::LinkProbeError;

const THREE: NodeId = NodeId(3);

/// The relays of a cluster, with listeners in place of its nodes.
struct Cluster {
    relays: Relays,
    nodes: Vec<TcpListener>,
}

impl Cluster {
    async fn new(count: usize) -> Self {
        let mut nodes = Vec::new();
        let mut plan = Vec::new();
        for _ in 0..count {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let raft = listener.local_addr().unwrap().port();
            plan.push(NodePorts {
                kafka: 0,
                raft,
                metrics: Some(0),
                search: None,
                ..NodePorts::default()
            });
            nodes.push(listener);
        }
        let plan = PortPlan {
            bootstrap: 0,
            page: 0,
            nodes: plan,
        };
        let relays = Relays::start(&plan, &chronik_model::Engine::Own).unwrap();
        Self { relays, nodes }
    }

    fn address(&self, from: NodeId, to: NodeId) -> SocketAddr {
        self.relays.dial_address(from, to).unwrap()
    }

    /// A connection that `from` dials to `to`: first the dialing end, then the accepted end.
    async fn connected(&self, from: NodeId, to: NodeId) -> (TcpStream, TcpStream) {
        let dialing = soon(TcpStream::connect(self.address(from, to)))
            .await
            .unwrap();
        let (dialed, _) = soon(self.nodes[to.position()].accept()).await.unwrap();
        (dialing, dialed)
    }
}

#[tokio::test]
async fn each_direction_between_two_nodes_has_its_own_relay() {
    let cluster = Cluster::new(3).await;
    let mut addresses = BTreeSet::new();
    for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        addresses.insert(cluster.address(NodeId(from), NodeId(to)));
    }
    assert_eq!(addresses.len(), 6);
    assert_eq!(cluster.relays.dial_address(ONE, ONE), None);
    assert_eq!(cluster.relays.dial_address(ONE, NodeId(4)), None);
}

#[tokio::test]
async fn a_one_way_link_cut_drops_data_regardless_of_which_node_opened_the_connection() {
    let cluster = Cluster::new(2).await;
    let (mut one_dialed, mut two_accepted) = cluster.connected(ONE, TWO).await;
    let (mut two_dialed, mut one_accepted) = cluster.connected(TWO, ONE).await;
    cluster.relays.set_faults(&[&LinkFault::cut(ONE, TWO)]);

    write_text(&mut one_dialed, "lost").await;
    write_text(&mut one_accepted, "lost").await;
    write_text(&mut two_accepted, "heard").await;
    write_text(&mut two_dialed, "heard").await;
    expect_text(&mut one_dialed, "heard").await;
    expect_text(&mut one_accepted, "heard").await;
    is_silent(&mut two_accepted).await;
    is_silent(&mut two_dialed).await;

    cluster.relays.set_faults(&[]);
    for socket in [&mut one_dialed, &mut two_accepted, &mut two_dialed] {
        is_reset(socket).await;
    }
}

#[tokio::test]
async fn a_network_partition_and_a_link_cut_can_be_active_at_the_same_time() {
    let cluster = Cluster::new(3).await;
    let (mut one, mut two) = cluster.connected(ONE, TWO).await;
    let (mut third, mut second) = cluster.connected(THREE, TWO).await;
    let groups = LinkFault::Partition(vec![[ONE, TWO].into(), [THREE].into()]);

    let cut = LinkFault::cut(THREE, TWO);
    cluster.relays.set_faults(&[&groups, &cut]);
    write_text(&mut one, "together").await;
    expect_text(&mut two, "together").await;
    write_text(&mut third, "apart").await;
    is_silent(&mut second).await;

    cluster.relays.set_faults(&[&cut]);
    // Bytes from node-2 are no longer dropped, so the connection that existed meanwhile is reset.
    is_reset(&mut third).await;
    cluster.relays.set_faults(&[]);
    write_text(&mut one, "still").await;
    expect_text(&mut two, "still").await;
}

#[tokio::test]
async fn unblocking_one_link_keeps_another_link_blocked() {
    let cluster = Cluster::new(3).await;
    let (mut one, mut two) = cluster.connected(ONE, TWO).await;
    let [stays, ends] = [TWO, THREE].map(|to| LinkFault::cut(ONE, to));
    for _ in 0..100 {
        cluster.relays.set_faults(&[&stays, &ends]);
        write_text(&mut one, "lost").await;
        cluster.relays.set_faults(&[&stays]);
    }
    is_silent(&mut two).await;
    is_silent(&mut one).await;
}

#[tokio::test]
async fn confirming_that_a_relay_drops_traffic_succeeds_only_if_the_link_is_cut() {
    let cluster = Cluster::new(2).await;
    let probe = cluster.relays.probes(&chronik_model::Engine::Own).remove(0);
    let slow = LinkFault::slow(ONE, TWO, Duration::from_mins(1));
    for faults in [&[][..], &[&slow]] {
        cluster.relays.set_faults(faults);
        let proof = probe.confirm(LinkEffect::Drop).await;
        assert!(matches!(proof, Err(LinkProbeError::NotHeld)), "{proof:?}");
    }
    cluster.relays.set_faults(&[&LinkFault::cut(ONE, TWO)]);
    probe.confirm(LinkEffect::Drop).await.unwrap();
}
