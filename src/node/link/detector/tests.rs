use proptest::prelude::*;

use super::*;

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const OTHER: NodeId = NodeId(3);
const BOOT: BootId = BootId(20);

/// A detector with a simulated clock.
struct Bench {
    detector: Detector,
    now: Instant,
    /// What `PEER` reports in its pings.
    lateness: Duration,
}

impl Bench {
    fn new() -> Self {
        let now = Instant::now();
        let mut detector = Detector::new(ME, [PEER, OTHER], now);
        detector.on_tick(now);
        Self {
            detector,
            now,
            lateness: Duration::ZERO,
        }
    }

    /// A detector that is linked to `PEER` and receives its pings.
    fn linked() -> Self {
        let mut bench = Self::new();
        bench.on(PeerEvent::Dialed { boot: BOOT });
        bench.on(PeerEvent::Accepted { boot: BOOT });
        bench.ping(&[2, 3]);
        bench
    }

    fn on(&mut self, event: PeerEvent) -> PeerEventEffects {
        self.detector.handle_event(PEER, self.now, event)
    }

    fn ping(&mut self, ping_senders: &[u64]) -> PeerEventEffects {
        self.on(PeerEvent::Pinged {
            boot: BOOT,
            leaving: false,
            receives_from: ping_senders.iter().copied().map(NodeId).collect(),
            reaches: [PEER].into(),
            lateness: self.lateness,
        })
    }

    fn ended(&mut self) -> PeerEventEffects {
        let began = self.now;
        let reason = "connection refused".to_owned();
        self.on(PeerEvent::DialFailed { began, reason })
    }

    fn lost(&mut self) -> PeerEventEffects {
        let reason = "connection reset".to_owned();
        self.on(PeerEvent::DialedLost { reason })
    }

    /// Lets `ms` milliseconds pass, and calls `wake` whenever it is due. Returns whether the table
    /// was published.
    fn run(&mut self, ms: u64) -> bool {
        let until = self.now + Duration::from_millis(ms);
        let mut published = false;
        while self.detector.next_wake <= until {
            self.now = self.now.max(self.detector.next_wake);
            published |= self.detector.on_tick(self.now).publish;
        }
        self.now = until;
        published
    }

    fn state(&self) -> PeerState {
        self.detector.table().peers[&PEER].clone()
    }

    fn ping_senders(&self) -> Vec<u64> {
        self.detector.ping_senders().map(|id| id.0).collect()
    }
}

#[test]
fn the_detector_marks_a_peer_down_if_no_ping_arrives_within_the_timeout() {
    let mut bench = Bench::new();
    bench.run(249);
    assert!(bench.state().alive);
    assert_eq!(bench.ping_senders(), [] as [u64; 0]);
    assert!(bench.run(1));
    assert!(!bench.state().alive);
}

#[test]
fn the_failure_detector_waits_longer_for_a_peer_that_reports_scheduling_delays() {
    let mut bench = Bench::linked();
    bench.lateness = Duration::from_millis(200);
    bench.ping(&[1]);
    bench.run(599);
    assert!(bench.state().alive);
    bench.run(1);
    assert!(!bench.state().alive);
    bench.lateness = Duration::from_millis(80);
    bench.ping(&[1]);
    bench.run(250);
    assert!(!bench.state().alive, "a short delay changes nothing");
}

#[test]
fn the_failure_detector_waits_longer_for_pings_after_its_own_timer_fired_late() {
    let mut bench = Bench::linked();
    bench.now = bench.detector.next_wake + Duration::from_millis(200);
    bench.detector.on_tick(bench.now);
    bench.ping(&[1]);
    bench.run(599);
    assert!(bench.state().alive, "this node's own timer was late");
    bench.run(1);
    assert!(!bench.state().alive);
}

#[test]
fn the_failure_detector_reports_the_longest_recent_delay_of_its_scheduled_wakeups() {
    let mut bench = Bench::linked();
    let mut delay = |ms| {
        bench.now = bench.detector.next_wake + Duration::from_millis(ms);
        bench.detector.on_tick(bench.now);
        bench.detector.max_timer_delay().as_millis()
    };
    assert_eq!([delay(5000), delay(120), delay(30)], [0, 120, 120]);
    bench.run(9_000);
    assert_eq!(bench.detector.max_timer_delay().as_millis(), 120);
    bench.run(20_000);
    assert_eq!(bench.detector.max_timer_delay().as_millis(), 0);
}

#[test]
fn the_detector_does_not_mark_a_peer_down_if_the_first_connection_attempt_is_refused() {
    let mut bench = Bench::new();
    assert!(bench.ended().publish, "the reason is news");
    assert!(!bench.ended().publish, "the same reason is not");
    assert!(bench.state().alive);
    assert_eq!(bench.state().reason.as_deref(), Some("connection refused"));
}

#[test]
fn a_peer_counts_as_connected_only_after_both_nodes_have_dialed_each_other() {
    let mut bench = Bench::new();
    bench.on(PeerEvent::Dialed { boot: BOOT });
    assert!(!bench.state().linked);
    let words = bench.state().reason.unwrap();
    assert_eq!(words, "node-2 has not dialed back");
    let effects = bench.on(PeerEvent::Accepted { boot: BOOT });
    assert!(effects.publish && !effects.redial);
    assert!(bench.state().linked);
    assert_eq!(bench.state().reason, None);
    assert_eq!(bench.state().boot, Some(BOOT));
}

#[test]
fn a_handshake_from_a_peer_makes_the_node_connect_back_to_that_peer() {
    let mut bench = Bench::new();
    let effects = bench.on(PeerEvent::Accepted { boot: BOOT });
    assert!(effects.redial && effects.ping);
    assert_eq!(bench.ping_senders(), [2]);
}

#[test]
fn the_detector_publishes_peer_state_only_when_a_ping_changes_that_state() {
    let mut bench = Bench::linked();
    for _ in 0..20 {
        bench.run(200);
        assert!(!bench.ping(&[2, 3]).publish);
        assert!(bench.state().alive);
    }
    assert!(bench.ping(&[1, 2, 3]).publish);
    assert!(bench.state().receives_from.contains(&NodeId(1)));
}

#[test]
fn the_failure_detector_marks_a_connected_peer_down_when_pings_stop() {
    let mut bench = Bench::linked();
    bench.run(249);
    assert!(bench.state().alive);
    assert!(bench.run(1), "the timeout is published in time");
    let state = bench.state();
    assert!(!state.alive && state.linked && state.receives_from.is_empty());
    assert_eq!(bench.ping_senders(), [] as [u64; 0]);
    let effects = bench.ping(&[2]);
    assert!(effects.publish && effects.ping, "it is back");
    assert!(bench.state().alive);
}

#[test]
fn a_peer_is_marked_down_exactly_at_its_ping_timeout() {
    let mut bench = Bench::linked();
    bench.run(30);
    bench.ping(&[2, 3]);
    bench.run(249);
    assert!(bench.state().alive);
    bench.run(1);
    assert!(!bench.state().alive);
}

#[test]
fn the_detector_marks_a_disconnected_peer_down_as_soon_as_a_reconnect_is_refused() {
    let mut bench = Bench::linked();
    assert!(bench.lost().ping);
    bench.on(PeerEvent::AcceptedLost);
    assert!(bench.state().alive && !bench.state().linked);
    let effects = bench.ended();
    assert!(
        effects.publish && effects.ping,
        "the others are notified now"
    );
    assert!(!bench.state().alive);
}

#[test]
fn a_failed_connection_attempt_begun_before_a_disconnect_does_not_mark_the_peer_down() {
    let mut bench = Bench::linked();
    let began = bench.now;
    bench.run(5);
    bench.lost();
    bench.on(PeerEvent::AcceptedLost);
    let reason = "connection reset".to_owned();
    bench.on(PeerEvent::DialFailed { began, reason });
    assert!(bench.state().alive);
    bench.ended();
    assert!(!bench.state().alive);
}

#[test]
fn a_peer_stays_marked_up_while_an_inbound_connection_is_open() {
    let mut bench = Bench::linked();
    bench.lost();
    bench.ended();
    assert!(bench.state().alive);
    let effects = bench.on(PeerEvent::AcceptedLost);
    assert!(effects.redial, "the proof needs an attempt now");
    bench.ended();
    assert!(!bench.state().alive);
}

#[test]
fn the_detector_does_not_mark_a_peer_down_when_a_connection_attempt_times_out() {
    let mut bench = Bench::linked();
    bench.lost();
    bench.on(PeerEvent::AcceptedLost);
    let reason = "no HELLO within 2s".to_owned();
    assert!(bench.on(PeerEvent::DialTimeout { reason }).publish);
    assert!(bench.state().alive);
}

#[test]
fn a_disconnected_peer_is_marked_down_when_reconnecting_fails() {
    let mut bench = Bench::linked();
    let effects = bench.on(PeerEvent::AcceptedLost);
    assert!(
        effects.ping && !effects.redial,
        "this node's stream is still open"
    );
    assert!(!bench.state().linked && bench.state().alive);
    bench.lost();
    bench.ended();
    assert!(!bench.state().alive);
}

#[test]
fn the_failure_detector_treats_a_peer_that_reconnects_with_a_new_boot_id_as_restarted() {
    let mut bench = Bench::linked();
    bench.on(PeerEvent::Pinged {
        boot: BOOT,
        leaving: true,
        receives_from: [PEER].into(),
        reaches: [PEER].into(),
        lateness: Duration::ZERO,
    });
    assert!(bench.state().leaving);
    bench.lost();
    bench.on(PeerEvent::AcceptedLost);
    let boot = BootId(21);
    bench.on(PeerEvent::Accepted { boot });
    let state = bench.state();
    assert!(state.alive && !state.leaving && state.receives_from.is_empty());
    assert_eq!(state.boot, Some(boot));
    assert!(
        !bench.ping(&[2]).publish,
        "a ping of the old process is ignored"
    );
    bench.ended();
    assert!(bench.state().alive, "the HELLO shows that it is up");
}

#[test]
fn the_failure_detector_marks_a_restarted_peer_as_up_after_the_handshake() {
    let mut bench = Bench::linked();
    bench.lost();
    bench.on(PeerEvent::AcceptedLost);
    bench.ended();
    let effects = bench.on(PeerEvent::Dialed { boot: BootId(21) });
    assert!(effects.publish && effects.ping);
    assert!(bench.state().alive);
    assert!(!bench.state().linked);
}

#[test]
fn a_peer_stays_connected_if_its_old_connection_closes_after_it_opened_a_new_one() {
    let mut bench = Bench::linked();
    bench.on(PeerEvent::Accepted { boot: BOOT });
    let effects = bench.on(PeerEvent::AcceptedLost);
    assert!(!effects.publish);
    assert!(bench.state().linked);
}

#[test]
fn time_that_the_local_node_spends_frozen_does_not_count_toward_the_ping_timeout() {
    let mut bench = Bench::linked();
    bench.run(200);
    bench.now += Duration::from_secs(10);
    let wake = bench.detector.on_tick(bench.now);
    assert!(!wake.publish && wake.ping);
    assert!(bench.state().alive, "only this node was late");
    bench.run(40);
    assert!(bench.state().alive);
    bench.run(20);
    assert!(!bench.state().alive, "the rest of the ping timeout is over");
}

#[test]
fn a_node_that_was_frozen_waits_a_full_ping_timeout_before_marking_a_peer_down() {
    let mut bench = Bench::linked();
    bench.now += Duration::from_secs(10);
    bench.ping(&[2, 3]);
    bench.detector.on_tick(bench.now);
    bench.run(249);
    assert!(bench.state().alive);
    bench.run(1);
    assert!(!bench.state().alive);
}

#[test]
fn a_silent_peer_is_marked_down_on_time_even_if_every_timer_tick_is_2_ms_late() {
    let mut bench = Bench::linked();
    while bench.state().alive {
        bench.now = bench.detector.next_wake + Duration::from_millis(2);
        bench.detector.on_tick(bench.now);
    }
    let silence = bench.now - bench.detector.last_ping_at(PEER).unwrap();
    assert!(silence <= Duration::from_millis(260), "{silence:?}");
}

#[test]
fn an_incoming_ping_makes_the_failure_detector_send_the_next_ping_early() {
    let mut bench = Bench::linked();
    bench.run(20);
    assert!(!bench.ping(&[2, 3]).ping, "ours went out just now");
    bench.run(20);
    assert!(bench.ping(&[2, 3]).ping);
    assert!(!bench.ping(&[2, 3]).ping, "once");
    let due = bench.now + defaults::PING_EVERY;
    bench.run(45);
    assert_eq!(bench.detector.next_wake, due);
}

#[test]
fn an_idle_node_pings_slowly_and_waits_longer_until_it_is_used_again() {
    let mut bench = Bench::linked();
    bench.run(defaults::IDLE_AFTER.as_millis() as u64);
    assert_eq!(
        bench.detector.ping_at,
        bench.now + defaults::IDLE_PING_EVERY
    );
    bench.ping(&[2, 3]);
    assert!(!bench.run(749));
    assert!(bench.run(1) && !bench.state().alive);
    assert!(bench.detector.stay_active(bench.now));
    assert!(bench.detector.on_tick(bench.now).ping);
    bench.ping(&[2, 3]);
    assert!(bench.run(250) && !bench.state().alive);
}

#[test]
fn a_ping_from_one_peer_does_not_prevent_a_silent_peer_from_being_marked_down() {
    let mut bench = Bench::linked();
    bench.run(200);
    bench.ping(&[2, 3]);
    bench.run(100);
    let table = bench.detector.table();
    assert!(table.peers[&PEER].alive);
    assert!(!table.peers[&OTHER].alive);
}

#[test]
fn the_failure_detector_ignores_events_from_an_unknown_node() {
    let mut bench = Bench::new();
    let event = PeerEvent::Accepted { boot: BOOT };
    let effects = bench.detector.handle_event(NodeId(9), bench.now, event);
    assert_eq!(effects, PeerEventEffects::default());
    assert_eq!(bench.detector.table().peers.len(), 2);
}

/// One step of a random, valid history of one peer.
#[derive(Debug, Clone)]
enum Step {
    Dial,
    Refuse,
    Lose,
    Greet,
    Leave,
    Ping(bool, Vec<u64>),
    Wait(u64),
    Stall(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let ping_senders = proptest::collection::vec(1..4_u64, 0..3);
    let step = prop_oneof![
        Just(Step::Dial),
        Just(Step::Refuse),
        Just(Step::Lose),
        Just(Step::Greet),
        Just(Step::Leave),
        (any::<bool>(), ping_senders)
            .prop_map(|(leaving, ping_senders)| Step::Ping(leaving, ping_senders)),
        (0..300_u64).prop_map(Step::Wait),
        (0..2000_u64).prop_map(Step::Stall),
    ];
    proptest::collection::vec(step, 1..60)
}

impl Bench {
    /// Takes a step if it is valid now. Returns whether the table was published.
    fn take(&mut self, step: Step) -> bool {
        let peer = &self.detector.peers[&PEER];
        let out = peer.out;
        let inbound = peer.inbound;
        match step {
            Step::Dial if !out => self.on(PeerEvent::Dialed { boot: BOOT }).publish,
            Step::Refuse if !out => self.ended().publish,
            Step::Lose if out => self.lost().publish,
            Step::Greet => self.on(PeerEvent::Accepted { boot: BOOT }).publish,
            Step::Leave if inbound > 0 => self.on(PeerEvent::AcceptedLost).publish,
            Step::Ping(leaving, nodes) => {
                let receives_from = nodes.into_iter().map(NodeId).collect();
                let boot = BOOT;
                self.on(PeerEvent::Pinged {
                    boot,
                    leaving,
                    receives_from,
                    reaches: [PEER].into(),
                    lateness: Duration::ZERO,
                })
                .publish
            }
            Step::Wait(ms) => self.run(ms),
            Step::Stall(ms) => {
                self.now += Duration::from_millis(ms);
                self.detector.on_tick(self.now).publish
            }
            _ => false,
        }
    }
}

proptest! {
    #[test]
    fn the_failure_detector_publishes_every_change_in_the_state_of_a_peer(steps in steps()) {
        let mut bench = Bench::new();
        for step in steps {
            let before = bench.detector.table();
            let ping_senders = bench.ping_senders();
            let published = bench.take(step);
            let after = bench.detector.table();
            prop_assert!(published || before == after);
            let state = bench.state();
            prop_assert!(state.alive || state.receives_from.is_empty());
            prop_assert_eq!(state.linked, state.reason.is_none());
            prop_assert!(bench.ping_senders() == ping_senders || published);
            prop_assert!(bench.detector.next_wake <= bench.now.max(bench.detector.ping_at));
        }
    }
}

#[test]
fn an_announced_shutdown_holds_until_the_peer_has_a_new_process() {
    let mut bench = Bench::linked();
    assert!(bench.on(PeerEvent::Leaving).publish);
    bench.ping(&[2, 3]);
    assert!(bench.detector.table().peers[&PEER].leaving);
    bench.on(PeerEvent::Accepted { boot: BootId(21) });
    assert!(!bench.detector.table().peers[&PEER].leaving);
}
