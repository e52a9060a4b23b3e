//! Tests of JoinGroup and the join phase.

use chronik_model::defaults::MAX_GROUP_MEMBERS;

use super::*;
use crate::consumer_groups::limits;

#[test]
fn the_first_member_to_join_becomes_group_leader_at_once() {
    let mut bench = Bench::new();
    let joined = bench.join_now(newcomer("a")).unwrap();
    assert_eq!(joined.generation, 1);
    assert_eq!(joined.leader, "a");
    assert_eq!(joined.member_id, "a");
    assert_eq!(joined.protocol.as_deref(), Some("range"));
    assert_eq!(joined.protocol_type.as_deref(), Some("consumer"));
    assert_eq!(joined.members.len(), 1);
    assert_eq!(joined.members[0].metadata, "topics by range");
}

#[test]
fn the_first_join_of_a_dynamic_member_gets_member_id_required() {
    let mut bench = Bench::new();
    let first = JoinRequest {
        version: 4,
        ..newcomer("a")
    };
    let refused = bench.join_now(first).unwrap_err();
    assert_eq!(refused.code, ResponseError::MemberIdRequired);
    assert_eq!(refused.member_id, "a");
    assert!(bench.group.is_empty());
    assert_eq!(bench.join_now(member("a")).unwrap().generation, 1);
}

#[test]
fn a_new_member_id_expires_if_no_join_uses_it_within_the_session_timeout() {
    let mut bench = Bench::new();
    let first = JoinRequest {
        version: 4,
        ..newcomer("a")
    };
    bench.join_now(first).unwrap_err();
    assert!(!bench.group.can_drop());
    bench.pass(SESSION);
    assert!(bench.group.can_drop());
    let unknown = bench.join_now(member("a")).unwrap_err();
    assert_eq!(unknown.code, ResponseError::UnknownMemberId);
    assert_eq!(unknown.member_id, "a");
}

#[test]
fn a_second_member_joining_a_stable_group_triggers_a_rebalance() {
    let mut bench = Bench::stable(&["a"]);
    let b = bench.join(newcomer("b"));
    assert_eq!(bench.joined(b), None);
    assert_eq!(
        bench.heartbeat("a", 1),
        Err(ResponseError::RebalanceInProgress)
    );
    let a = bench.join(member("a"));
    let a = bench.joined(a).unwrap().unwrap();
    let b = bench.joined(b).unwrap().unwrap();
    assert_eq!((a.generation, b.generation), (2, 2));
    assert_eq!((a.leader.as_str(), b.leader.as_str()), ("a", "a"));
    assert_eq!(a.members.len(), 2);
    assert_eq!(b.members, []);
}

#[test]
fn many_members_that_join_at_once_end_up_in_one_generation() {
    let ids: Vec<String> = (0..20).map(|number| format!("m{number:02}")).collect();
    let mut bench = Bench::new();
    bench.settle(ids.iter().map(|id| newcomer(id)).collect());
    assert_eq!(bench.group.generation, 2);
    assert_eq!(bench.group.members().count(), 20);
    assert_eq!(bench.effects.responses, []);
}

#[test]
fn a_rebalance_waits_for_a_new_consumer_to_rejoin_with_its_assigned_member_id() {
    let mut bench = Bench::stable(&["a"]);
    let id_only = JoinRequest {
        version: 4,
        ..newcomer("b")
    };
    bench.join_now(id_only).unwrap_err();
    let a = bench.join(member("a"));
    assert_eq!(bench.joined(a), None);
    let b = bench.join(member("b"));
    assert_eq!(bench.joined(a).unwrap().unwrap().generation, 2);
    assert_eq!(bench.joined(b).unwrap().unwrap().generation, 2);
}

#[test]
fn a_second_joining_member_extends_the_initial_rebalance_delay() {
    let delay = Duration::from_secs(3);
    let mut bench = Bench::with_delay(delay);
    let a = bench.join(newcomer("a"));
    bench.pass(Duration::from_secs(2));
    let b = bench.join(newcomer("b"));
    bench.pass(Duration::from_secs(2));
    assert_eq!(bench.joined(a), None, "the second join extends the delay");
    bench.pass(Duration::from_secs(2));
    assert_eq!(bench.joined(a).unwrap().unwrap().members.len(), 2);
    assert_eq!(bench.joined(b).unwrap().unwrap().generation, 1);
}

#[test]
fn a_steady_arrival_of_new_members_cannot_postpone_the_first_rebalance_forever() {
    let mut bench = Bench::with_delay(Duration::from_secs(3));
    let first = bench.join(newcomer("m00"));
    for number in 1..40 {
        bench.pass(Duration::from_secs(2));
        bench.join(newcomer(&format!("m{number:02}")));
    }
    assert!(bench.joined(first).is_some());
}

#[test]
fn members_that_do_not_rejoin_within_the_rebalance_timeout_are_removed() {
    let mut bench = Bench::stable(&["a", "b", "c"]);
    let d = bench.join(newcomer("d"));
    let a = bench.join(member("a"));
    bench.live(
        &["b", "c"],
        REBALANCE.saturating_sub(Duration::from_secs(1)),
    );
    assert_eq!(bench.joined(a), None);
    bench.live(&["b", "c"], Duration::from_secs(1));
    assert_eq!(bench.joined(a).unwrap().unwrap().members.len(), 2);
    assert_eq!(bench.joined(d).unwrap().unwrap().generation, 3);
    assert_eq!(bench.ids(), ["a", "d"]);
}

#[test]
fn a_rebalance_replaces_a_consumer_group_leader_that_does_not_rejoin() {
    let mut bench = Bench::stable(&["b", "a"]);
    let a = bench.join(JoinRequest {
        protocols: offers(&["roundrobin", "range"]),
        ..member("a")
    });
    let b = bench.join(member("b"));
    assert_eq!(bench.joined(b).unwrap().unwrap().leader, "b");
    assert_eq!(bench.joined(a).unwrap().unwrap().leader, "b");

    let a = bench.join(JoinRequest {
        protocols: offers(&["range"]),
        ..member("a")
    });
    bench.pass(REBALANCE);
    let joined = bench.joined(a).unwrap().unwrap();
    assert_eq!(joined.leader, "a");
    assert_eq!(joined.members.len(), 1);
}

#[test]
fn the_group_chooses_the_assignment_strategy_that_most_members_prefer() {
    let mut bench = Bench::new();
    let offering = |id: &str, names: &[&str]| JoinRequest {
        protocols: offers(names),
        ..newcomer(id)
    };
    bench.join(offering("a", &["sticky", "range", "roundrobin"]));
    let b = bench.join(offering("b", &["roundrobin", "range"]));
    let c = bench.join(offering("c", &["roundrobin", "range", "other"]));
    bench.join(JoinRequest {
        protocols: offers(&["sticky", "range", "roundrobin"]),
        ..member("a")
    });
    for request in [b, c] {
        let joined = bench.joined(request).unwrap().unwrap();
        assert_eq!(joined.protocol.as_deref(), Some("roundrobin"));
    }
}

#[test]
fn a_group_rejects_a_member_with_an_incompatible_assignor_or_protocol_type() {
    let mut bench = Bench::stable(&["a"]);
    let other_strategy = JoinRequest {
        protocols: offers(&["sticky"]),
        ..newcomer("b")
    };
    let other_kind = JoinRequest {
        protocol_type: "connect".into(),
        ..newcomer("b")
    };
    let no_strategy = JoinRequest {
        protocols: Vec::new(),
        ..newcomer("b")
    };
    for join in [other_strategy, other_kind, no_strategy] {
        let answer = bench.join_now(join);
        assert_eq!(answer, refused(ResponseError::InconsistentGroupProtocol));
    }
    assert_eq!(bench.heartbeat("a", 1), Ok(()));
}

#[test]
fn an_empty_group_rejects_a_join_without_a_protocol_type_or_assignment_strategy() {
    let nameless = JoinRequest {
        protocol_type: String::new(),
        ..newcomer("a")
    };
    let strategyless = JoinRequest {
        protocols: Vec::new(),
        ..newcomer("a")
    };
    for join in [nameless, strategyless] {
        let mut bench = Bench::new();
        let answer = bench.join_now(join);
        assert_eq!(answer, refused(ResponseError::InconsistentGroupProtocol));
        assert!(bench.group.can_drop());
    }
}

#[test]
fn a_non_leader_member_triggers_no_rebalance_by_rejoining_with_unchanged_metadata() {
    let mut bench = Bench::stable(&["a", "b"]);
    let again = bench.join_now(member("b")).unwrap();
    assert_eq!(again.generation, 2);
    assert_eq!(again.leader, "a");
    assert_eq!(again.members, []);
    assert_eq!(bench.group.state_name(), "Stable");
}

#[test]
fn a_rebalance_starts_when_the_consumer_group_leader_rejoins() {
    let mut bench = Bench::stable(&["a", "b"]);
    let a = bench.join(member("a"));
    assert_eq!(bench.joined(a), None);
    assert_eq!(bench.group.state_name(), "PreparingRebalance");
}

#[test]
fn a_retried_join_group_request_does_not_start_a_new_generation() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    let again = bench.join_now(member("a")).unwrap();
    assert_eq!(again.generation, 1);
    assert_eq!(again.members.len(), 1);
}

#[test]
fn a_repeated_join_group_request_replaces_the_pending_request() {
    let mut bench = Bench::stable(&["a"]);
    let b = bench.join(newcomer("b"));
    let again = bench.join(member("b"));
    let before = bench.joined(b).unwrap();
    assert_eq!(before, refused(ResponseError::RebalanceInProgress));
    assert_eq!(bench.joined(again), None);
    bench.join(member("a"));
    assert_eq!(bench.joined(again).unwrap().unwrap().generation, 2);
}

#[test]
fn joining_a_full_group_fails_with_group_max_size_reached() {
    let mut bench = Bench::new();
    for number in 0..MAX_GROUP_MEMBERS {
        let id_only = JoinRequest {
            version: 4,
            ..newcomer(&format!("m{number}"))
        };
        let refused = bench.join_now(id_only).unwrap_err();
        assert_eq!(refused.code, ResponseError::MemberIdRequired);
    }
    let answer = bench.join_now(newcomer("one more"));
    assert_eq!(answer, refused(ResponseError::GroupMaxSizeReached));
    // A member that already has an id does not count again.
    let known = bench.join(member("m0"));
    assert_eq!(bench.joined(known).unwrap().unwrap().generation, 1);
}

#[test]
fn a_consumer_group_rejects_a_new_member_with_oversized_metadata() {
    let mut bench = Bench::stable(&["a"]);
    let huge = JoinRequest {
        protocols: vec![AssignmentProtocol {
            name: "range".into(),
            metadata: Bytes::from(vec![0; limits::GROUP_METADATA]),
        }],
        ..newcomer("b")
    };
    let answer = bench.join_now(huge);
    assert_eq!(answer, refused(ResponseError::GroupMaxSizeReached));
    assert_eq!(bench.ids(), ["a"]);
}
