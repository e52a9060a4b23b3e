//! Tests of members that leave, time out or join too late.

use super::*;

#[test]
fn remaining_members_rejoin_when_one_leaves() {
    let mut bench = Bench::stable(&["a", "b"]);
    assert_eq!(bench.leave("b"), Ok(()));
    assert_eq!(
        bench.heartbeat("a", 2),
        Err(ResponseError::RebalanceInProgress)
    );
    let joined = bench.join_now(member("a")).unwrap();
    assert_eq!(joined.generation, 3);
    assert_eq!(joined.members.len(), 1);
}

#[test]
fn a_group_is_stored_as_empty_after_its_last_member_leaves() {
    let mut bench = Bench::stable(&["a", "b"]);
    bench.leave("a").unwrap();
    bench.leave("b").unwrap();
    assert!(bench.group.is_empty());
    let stored = bench.store(Ok(()));
    assert_eq!(stored.generation, 3);
    assert_eq!(stored.protocol_type, "consumer");
    assert_eq!((stored.protocol, stored.leader), (None, None));
    assert_eq!(stored.members, []);
    assert_eq!(bench.group.deadline(), None);
}

#[test]
fn the_generation_id_keeps_increasing_after_the_group_was_empty() {
    let mut bench = Bench::stable(&["a"]);
    bench.leave("a").unwrap();
    let stored = bench.store(Ok(()));
    bench.group = bench.reloaded(stored);
    assert!(bench.group.is_empty());
    assert_eq!(bench.join_now(newcomer("b")).unwrap().generation, 3);
}

#[test]
fn leave_group_from_a_non_member_fails_with_unknown_member_id() {
    let mut bench = Bench::stable(&["a"]);
    assert_eq!(bench.leave("x"), Err(ResponseError::UnknownMemberId));
    assert_eq!(bench.leave(""), Err(ResponseError::UnknownMemberId));
}

#[test]
fn a_rebalance_stops_waiting_for_a_new_member_that_leaves_before_it_finishes_joining() {
    let mut bench = Bench::stable(&["a"]);
    let id_only = JoinRequest {
        version: 4,
        ..newcomer("b")
    };
    bench.join_now(id_only).unwrap_err();
    let a = bench.join(member("a"));
    assert_eq!(bench.joined(a), None);
    assert_eq!(bench.leave("b"), Ok(()));
    assert_eq!(bench.joined(a).unwrap().unwrap().generation, 2);
}

#[test]
fn a_pending_join_group_request_fails_when_its_member_leaves_the_group() {
    let mut bench = Bench::stable(&["a"]);
    let b = bench.join(newcomer("b"));
    bench.leave("b").unwrap();
    let answer = bench.joined(b).unwrap();
    assert_eq!(answer, refused(ResponseError::UnknownMemberId));
    assert_eq!(bench.join_now(member("a")).unwrap().members.len(), 1);
}

#[test]
fn a_pending_sync_group_request_fails_when_its_member_leaves() {
    let mut bench = Bench::stable(&["a"]);
    let b = bench.join(newcomer("b"));
    bench.join(member("a"));
    bench.joined(b).unwrap().unwrap();
    let b = bench.sync("b", 2, &[]);
    bench.leave("b").unwrap();
    let answer = bench.synced(b);
    assert_eq!(answer, Some(Err(ResponseError::UnknownMemberId)));
}

#[test]
fn a_member_without_heartbeats_is_removed_after_its_session_timeout() {
    let mut bench = Bench::stable(&["a", "b"]);
    bench.live(&["b"], SESSION.saturating_sub(Duration::from_secs(1)));
    assert_eq!(bench.ids(), ["a", "b"]);
    bench.live(&["b"], Duration::from_secs(1));
    assert_eq!(bench.ids(), ["b"]);
    let joined = bench.join_now(member("b")).unwrap();
    assert_eq!((joined.generation, joined.leader.as_str()), (3, "b"));
}

#[test]
fn a_group_becomes_empty_when_all_sessions_expire() {
    let mut bench = Bench::stable(&["a", "b"]);
    bench.pass(SESSION);
    assert!(bench.group.is_empty());
    assert_eq!(bench.group.deadline(), None);
    assert_eq!(bench.heartbeat("a", 2), Err(ResponseError::UnknownMemberId));
}

#[test]
fn a_member_does_not_expire_while_it_waits_for_its_join_group_response() {
    let mut bench = Bench::stable(&["a", "b"]);
    let a = bench.join(member("a"));
    bench.live(&["b"], SESSION * 3);
    assert_eq!(bench.joined(a), None);
    bench.join(member("b"));
    assert_eq!(bench.joined(a).unwrap().unwrap().members.len(), 2);
}

#[test]
fn a_new_member_is_removed_after_five_minutes_in_the_join_phase() {
    let mut bench = Bench::stable(&["a"]);
    let very_long = Duration::from_hours(1);
    bench.join(JoinRequest {
        rebalance_timeout: very_long,
        ..newcomer("b")
    });
    bench.live(&["a"], Duration::from_mins(5));
    assert_eq!(bench.ids(), ["a"]);
}

#[test]
fn a_group_leader_that_times_out_before_sync_group_is_replaced() {
    let mut bench = Bench::stable(&["a"]);
    let b = bench.join(newcomer("b"));
    bench.join(member("a"));
    bench.joined(b).unwrap().unwrap();
    let b = bench.sync("b", 2, &[]);
    bench.pass(SESSION);
    let answer = bench.synced(b);
    assert_eq!(answer, Some(Err(ResponseError::RebalanceInProgress)));
    assert_eq!(bench.join_now(member("b")).unwrap().leader, "b");
}

#[test]
fn a_member_is_removed_if_it_sends_no_sync_group_within_the_rebalance_timeout() {
    let mut bench = Bench::stable(&["a"]);
    let b = bench.join(newcomer("b"));
    bench.join(member("a"));
    bench.joined(b).unwrap().unwrap();
    bench.sync("a", 2, &["a", "b"]);
    bench.store(Ok(()));
    assert_eq!(bench.group.state_name(), "Stable");
    bench.live(&["a", "b"], REBALANCE);
    assert_eq!(bench.ids(), ["a"]);
    assert_eq!(bench.group.state_name(), "PreparingRebalance");
}

#[test]
fn a_dead_consumer_group_rejects_joins_and_heartbeats() {
    let mut bench = Bench::new();
    bench.group.mark_dead(bench.effects.now);
    let answer = bench.join_now(newcomer("a"));
    assert_eq!(answer, refused(ResponseError::CoordinatorNotAvailable));
    assert_eq!(
        bench.heartbeat("a", 1),
        Err(ResponseError::CoordinatorNotAvailable)
    );
    bench.group.cancel_removal(bench.effects.now);
    assert!(bench.join_now(newcomer("a")).is_ok());
}
