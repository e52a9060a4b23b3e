//! The links between machines, which carry the packets of `turmoil-net`.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use turmoil_net::{KernelConfig, Packet, TcpSegment, Transport};

use super::process::TICK;

/// The chance that a packet takes longer than one tick, and the most ticks that it then adds.
const JITTER_CHANCE: f64 = 0.05;
const MAX_JITTER_TICKS: u32 = 4;

/// What one direction of a link does to its packets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkState {
    /// Packets wait until the link works again, as if TCP had retransmitted them.
    pub is_cut: bool,
    pub delay: Duration,
}

/// The links lose no packet, so TCP need not retransmit. A receiver buffers without a limit, because `turmoil-net` does
/// not reopen a full window after small reads.
pub(super) fn kernel_config() -> KernelConfig {
    KernelConfig::default()
        .mtu(u16::MAX.into())
        .retx_threshold(u32::MAX)
        .send_buf_cap(1 << 20)
        .recv_buf_cap(usize::MAX)
}

#[derive(Default)]
pub(super) struct Links {
    states: BTreeMap<(IpAddr, IpAddr), LinkState>,
    /// The packets under way in each direction of each connection, with their times of arrival. The packets of one
    /// connection keep their order, but can overtake those of another.
    under_way: BTreeMap<Flow, VecDeque<(Duration, Packet)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    link: (IpAddr, IpAddr),
    ports: (u16, u16),
}

impl Links {
    pub(super) fn set_state(&mut self, from: IpAddr, to: IpAddr, state: LinkState) {
        self.states.insert((from, to), state);
    }

    /// Takes the packets that were `sent` in this tick, and returns those that arrive `now`.
    pub(super) fn carry(
        &mut self,
        sent: Vec<Packet>,
        now: Duration,
        rng: &mut StdRng,
    ) -> Vec<Packet> {
        let (mut arrived, others): (Vec<_>, Vec<_>) = sent.into_iter().partition(is_only_ack);
        for packet in others {
            self.send(packet, now + jitter(rng));
        }
        self.under_way.retain(|flow, packets| {
            let is_cut = self.states.get(&flow.link).is_some_and(|link| link.is_cut);
            while let Some((_, packet)) = packets.pop_front_if(|(at, _)| !is_cut && *at <= now) {
                arrived.push(packet);
            }
            !packets.is_empty()
        });
        arrived
    }

    fn send(&mut self, packet: Packet, at: Duration) {
        let segment = segment(&packet);
        let flow = Flow {
            link: (packet.src, packet.dst),
            ports: (segment.src_port, segment.dst_port),
        };
        let delay = self
            .states
            .get(&flow.link)
            .map_or_default(|link| link.delay);
        let packets = self.under_way.entry(flow).or_default();
        packets.push_back((at + delay, packet));
    }
}

fn jitter(rng: &mut StdRng) -> Duration {
    if rng.random_bool(JITTER_CHANCE) {
        TICK * rng.random_range(1..=MAX_JITTER_TICKS)
    } else {
        Duration::ZERO
    }
}

/// No fault affects such a packet. Otherwise a cut of one direction would also stop the other.
fn is_only_ack(packet: &Packet) -> bool {
    let TcpSegment { flags, payload, .. } = segment(packet);
    payload.is_empty() && !flags.syn && !flags.fin && !flags.rst
}

fn segment(packet: &Packet) -> &TcpSegment {
    match &packet.payload {
        Transport::Tcp(segment) => segment,
        Transport::Udp(_) => unreachable!("the seam has no UDP"),
    }
}
