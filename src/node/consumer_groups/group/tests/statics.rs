//! Static members (KIP-345).

use super::*;

fn rejoining(instance: &str, id: &str) -> JoinRequest {
    JoinRequest {
        instance: Some(instance.to_owned()),
        ..member(id)
    }
}

/// A stable group: a static leader "a" (instance "ia") and a static follower "b" ("ib").
fn pair() -> Bench {
    let mut bench = Bench::new();
    bench.settle(vec![static_newcomer("ia", "a"), static_newcomer("ib", "b")]);
    bench
}

#[test]
fn the_first_join_of_a_static_member_succeeds_without_a_member_id_required_error() {
    let mut bench = Bench::new();
    assert_eq!(
        bench
            .join_now(static_newcomer("i", "a"))
            .unwrap()
            .generation,
        1
    );
}

#[test]
fn a_restarted_static_member_keeps_its_assignment_without_a_rebalance() {
    let mut bench = pair();
    let again = bench.join(static_newcomer("ib", "b2"));
    assert_eq!(bench.joined(again), None, "its new id is not stored yet");
    let stored = bench.store(Ok(()));
    assert!(stored.members.iter().any(|member| member.id == "b2"));
    let joined = bench.joined(again).unwrap().unwrap();
    assert_eq!(joined.member_id, "b2");
    assert_eq!(joined.generation, 2);
    assert_eq!(bench.group.state_name(), "Stable");
    let sync = bench.sync("b2", 2, &[]);
    assert_eq!(bench.synced(sync), Some(Ok(Bytes::from("work of b"))));
    assert_eq!(bench.heartbeat("a", 2), Ok(()));
}

#[test]
fn the_old_member_id_of_a_restarted_static_member_is_fenced() {
    let mut bench = pair();
    bench.join(static_newcomer("ib", "b2"));
    bench.store(Ok(()));
    let fenced = Err(ResponseError::FencedInstanceId);
    let beat = bench.group.heartbeat("b", Some("ib"), 2, bench.effects.now);
    assert_eq!(beat, fenced);
    let committer = CommitIdentity {
        member_id: "b",
        instance: Some("ib"),
        generation: 2,
    };
    assert_eq!(
        bench.group.check_commit(committer, &[], bench.effects.now),
        fenced
    );
    let refused = bench.join_now(rejoining("ib", "b")).unwrap_err();
    assert_eq!(refused.code, ResponseError::FencedInstanceId);
    let leaver = LeavingMember {
        member_id: "b".into(),
        instance: Some("ib".into()),
    };
    assert_eq!(bench.group.leave(&leaver, &mut bench.effects), fenced);
}

#[test]
fn a_static_consumer_group_leader_does_not_reassign_partitions_after_a_restart() {
    for (version, skips, leader, sent) in [(8, false, "a", 0), (9, true, "a2", 2)] {
        let mut bench = pair();
        let again = bench.join(JoinRequest {
            version,
            ..static_newcomer("ia", "a2")
        });
        bench.store(Ok(()));
        let joined = bench.joined(again).unwrap().unwrap();
        assert_eq!(joined.skip_assignment, skips);
        assert_eq!(joined.leader, leader);
        assert_eq!(joined.members.len(), sent);
    }
}

#[test]
fn a_static_member_triggers_a_rebalance_by_changing_the_assignment_strategy() {
    let mut bench = Bench::new();
    bench.settle(vec![JoinRequest {
        protocols: offers(&["range", "sticky"]),
        ..static_newcomer("i", "a")
    }]);
    let again = bench.join_now(JoinRequest {
        protocols: offers(&["sticky", "range"]),
        ..static_newcomer("i", "a2")
    });
    let joined = again.unwrap();
    assert_eq!(joined.generation, 2);
    assert_eq!(joined.protocol.as_deref(), Some("sticky"));
}

#[test]
fn a_static_member_that_restarts_during_a_rebalance_joins_that_rebalance() {
    let mut bench = pair();
    let a = bench.join(rejoining("ia", "a"));
    let b = bench.join(static_newcomer("ib", "b2"));
    assert_eq!(bench.joined(a).unwrap().unwrap().generation, 3);
    assert_eq!(bench.joined(b).unwrap().unwrap().member_id, "b2");
    let c = bench.join(static_newcomer("ib", "b3"));
    assert_eq!(bench.group.state_name(), "PreparingRebalance");
    bench.join(rejoining("ia", "a"));
    assert_eq!(bench.joined(c).unwrap().unwrap().generation, 4);
}

#[test]
fn a_pending_join_fails_with_fenced_instance_id_when_its_static_member_is_replaced() {
    let mut bench = pair();
    bench.join(newcomer("c"));
    let old = bench.join(rejoining("ib", "b"));
    bench.join(static_newcomer("ib", "b2"));
    let answer = bench.joined(old).unwrap();
    assert_eq!(answer, refused(ResponseError::FencedInstanceId));
}

#[test]
fn a_static_member_can_retry_a_rejoin_after_a_storage_error() {
    let mut bench = pair();
    let again = bench.join(static_newcomer("ib", "b2"));
    bench.store(Err(ResponseError::CoordinatorNotAvailable));
    let answer = bench.joined(again).unwrap();
    assert_eq!(answer, refused(ResponseError::CoordinatorNotAvailable));
    let again = bench.join(static_newcomer("ib", "b3"));
    bench.store(Ok(()));
    assert_eq!(bench.joined(again).unwrap().unwrap().member_id, "b3");
}

#[test]
fn a_restarting_static_member_takes_part_in_a_concurrent_rebalance() {
    let mut bench = pair();
    let b = bench.join(static_newcomer("ib", "b2"));
    let c = bench.join(newcomer("c"));
    bench.store(Ok(()));
    assert_eq!(bench.joined(b), None);
    bench.join(rejoining("ia", "a"));
    assert_eq!(bench.joined(b).unwrap().unwrap().generation, 3);
    assert_eq!(bench.joined(c).unwrap().unwrap().generation, 3);
}

#[test]
fn a_rebalance_keeps_an_absent_static_member_until_the_session_timeout() {
    let mut bench = pair();
    bench.join(newcomer("c"));
    bench.join(rejoining("ia", "a"));
    bench.pass(SESSION.saturating_sub(Duration::from_secs(1)));
    assert_eq!(bench.ids(), ["a", "b", "c"]);
    bench.pass(Duration::from_secs(1));
    assert_eq!(bench.ids(), ["a", "c"]);
}

#[test]
fn a_restarted_static_member_does_not_expire_during_the_join_phase() {
    let mut bench = pair();
    bench.join(static_newcomer("ic", "c"));
    let again = bench.join(static_newcomer("ic", "c2"));
    bench.join(rejoining("ia", "a"));
    for _ in 0..4 {
        bench.pass(SESSION / 2);
        let beat = bench.heartbeat("b", 2);
        assert_eq!(beat, Err(ResponseError::RebalanceInProgress));
    }
    bench.join(rejoining("ib", "b"));
    assert_eq!(bench.joined(again).unwrap().unwrap().generation, 3);
    assert_eq!(bench.ids(), ["a", "b", "c2"]);
}

#[test]
fn a_static_member_stays_in_the_group_if_it_does_not_rejoin_by_the_rebalance_timeout() {
    let mut bench = Bench::new();
    let long = Duration::from_mins(20);
    bench.settle(vec![
        static_newcomer("ia", "a"),
        JoinRequest {
            session_timeout: long,
            ..static_newcomer("ib", "b")
        },
    ]);
    let a = bench.join(rejoining("ia", "a"));
    bench.pass(REBALANCE);
    assert_eq!(bench.joined(a).unwrap().unwrap().members.len(), 2);
    assert_eq!(bench.ids(), ["a", "b"]);
}

#[test]
fn a_rebalance_of_only_static_members_stays_open_until_one_of_them_rejoins() {
    let mut bench = Bench::new();
    bench.settle(vec![
        JoinRequest {
            session_timeout: Duration::from_mins(20),
            ..static_newcomer("ia", "a")
        },
        static_newcomer("ib", "b"),
    ]);
    let leaver = LeavingMember {
        member_id: String::new(),
        instance: Some("ib".into()),
    };
    bench.group.leave(&leaver, &mut bench.effects).unwrap();
    assert_eq!(bench.ids(), ["a"]);
    bench.pass(REBALANCE * 3);
    assert_eq!(bench.group.state_name(), "PreparingRebalance");
    assert_eq!(bench.join_now(rejoining("ia", "a")).unwrap().generation, 3);
}

#[test]
fn a_request_with_an_unknown_group_instance_id_fails_with_unknown_member_id() {
    let mut bench = pair();
    let beat = bench
        .group
        .heartbeat("a", Some("nobody"), 2, bench.effects.now);
    assert_eq!(beat, Err(ResponseError::UnknownMemberId));
    let leaver = LeavingMember {
        member_id: String::new(),
        instance: Some("nobody".into()),
    };
    let left = bench.group.leave(&leaver, &mut bench.effects);
    assert_eq!(left, Err(ResponseError::UnknownMemberId));
}
