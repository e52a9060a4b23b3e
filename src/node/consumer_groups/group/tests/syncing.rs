//! Tests of SyncGroup, heartbeats, commits, and reloading from the log.

use chronik_model::Limit;
use chronik_ports::LimitReports;
use futures::FutureExt;

use super::*;
use crate::consumer_groups::limits;

#[test]
fn sync_group_responds_only_after_the_coordinator_has_stored_the_assignment() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    let a = bench.sync("a", 1, &["a"]);
    assert_eq!(bench.synced(a), None);
    let stored = bench.store(Ok(()));
    assert_eq!(stored.generation, 1);
    assert_eq!(stored.members[0].assignment, "work of a");
    assert_eq!(bench.synced(a), Some(Ok(Bytes::from("work of a"))));
}

#[test]
fn sync_group_of_a_follower_waits_for_the_leaders_assignment() {
    let mut bench = Bench::stable(&["a"]);
    let b = bench.join(newcomer("b"));
    bench.join(member("a"));
    bench.joined(b).unwrap().unwrap();
    let b = bench.sync("b", 2, &[]);
    assert_eq!(bench.synced(b), None);
    let a = bench.sync("a", 2, &["a", "stranger"]);
    let stored = bench.store(Ok(()));
    assert_eq!(stored.members.len(), 2, "an unknown member is not stored");
    assert_eq!(bench.synced(a), Some(Ok(Bytes::from("work of a"))));
    assert_eq!(bench.synced(b), Some(Ok(Bytes::new())), "left out is empty");
    let late = bench.sync("b", 2, &[]);
    assert_eq!(bench.synced(late), Some(Ok(Bytes::new())));
}

#[test]
fn the_group_rebalances_if_the_coordinator_fails_to_store_the_member_assignments() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    let a = bench.sync("a", 1, &["a"]);
    bench.store(Err(ResponseError::CoordinatorNotAvailable));
    let answer = bench.synced(a);
    assert_eq!(answer, Some(Err(ResponseError::CoordinatorNotAvailable)));
    assert_eq!(
        bench.heartbeat("a", 1),
        Err(ResponseError::RebalanceInProgress)
    );
    assert_eq!(bench.join_now(member("a")).unwrap().generation, 2);
}

#[test]
fn a_new_rebalance_discards_a_partition_assignment_that_is_not_yet_persisted() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    let a = bench.sync("a", 1, &["a"]);
    let b = bench.join(newcomer("b"));
    let answer = bench.synced(a);
    assert_eq!(answer, Some(Err(ResponseError::RebalanceInProgress)));
    bench.join(member("a"));
    assert_eq!(bench.joined(b).unwrap().unwrap().generation, 2);
    bench.store(Ok(()));
    assert_eq!(bench.group.state_name(), "CompletingRebalance");
    assert!(bench.assignments().values().all(Bytes::is_empty));
}

#[test]
fn a_repeated_sync_group_from_the_leader_does_not_store_a_second_assignment() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    let first = bench.sync("a", 1, &["a"]);
    let second = bench.sync("a", 1, &[]);
    assert_eq!(bench.effects.writes.len(), 1);
    let before = bench.synced(first);
    assert_eq!(before, Some(Err(ResponseError::RebalanceInProgress)));
    bench.store(Ok(()));
    assert_eq!(bench.synced(second), Some(Ok(Bytes::from("work of a"))));
}

#[test]
fn sync_group_fails_if_the_member_assignments_exceed_the_group_metadata_size_limit() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    let request = RequestId(99);
    let sync = SyncRequest {
        request,
        member_id: "a".into(),
        instance: None,
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignment: BTreeMap::from([("a".to_owned(), Bytes::from(vec![0; limits::RECORD]))]),
    };
    let mut reports = LimitReports::subscribe();
    bench.group.sync(sync, &mut bench.effects);
    let answer = bench.synced(request);
    assert_eq!(answer, Some(Err(ResponseError::UnknownServerError)));
    assert_eq!(bench.effects.writes, []);
    let mut reported = std::iter::from_fn(|| reports.next().now_or_never());
    assert!(reported.any(|limit| limit == Limit::GroupWriteBytes(limits::RECORD)));
}

#[test]
fn sync_group_rejects_a_wrong_generation_or_member_id_or_protocol() {
    let mut bench = Bench::stable(&["a"]);
    let old = bench.sync("a", 0, &[]);
    assert_eq!(
        bench.synced(old),
        Some(Err(ResponseError::IllegalGeneration))
    );
    let stranger = bench.sync("x", 1, &[]);
    assert_eq!(
        bench.synced(stranger),
        Some(Err(ResponseError::UnknownMemberId))
    );
    for (kind, strategy) in [(Some("connect"), None), (None, Some("sticky"))] {
        let request = RequestId(77);
        let sync = SyncRequest {
            request,
            member_id: "a".into(),
            instance: None,
            generation: 1,
            protocol_type: kind.map(str::to_owned),
            protocol: strategy.map(str::to_owned),
            assignment: BTreeMap::new(),
        };
        bench.group.sync(sync, &mut bench.effects);
        let answer = bench.synced(request);
        assert_eq!(answer, Some(Err(ResponseError::InconsistentGroupProtocol)));
    }
}

#[test]
fn sync_group_during_the_join_phase_gets_rebalance_in_progress() {
    let mut bench = Bench::stable(&["a"]);
    bench.join(newcomer("b"));
    let a = bench.sync("a", 1, &["a"]);
    assert_eq!(
        bench.synced(a),
        Some(Err(ResponseError::RebalanceInProgress))
    );
}

#[test]
fn a_heartbeat_with_a_wrong_generation_or_member_is_rejected() {
    let mut bench = Bench::stable(&["a", "b"]);
    assert_eq!(bench.heartbeat("a", 2), Ok(()));
    assert_eq!(
        bench.heartbeat("a", 1),
        Err(ResponseError::IllegalGeneration)
    );
    assert_eq!(bench.heartbeat("x", 2), Err(ResponseError::UnknownMemberId));
}

#[test]
fn a_heartbeat_between_join_group_and_sync_group_is_accepted() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    assert_eq!(bench.heartbeat("a", 1), Ok(()));
}

#[test]
fn an_offset_commit_with_a_wrong_generation_or_member_id_is_rejected() {
    let mut bench = Bench::stable(&["a"]);
    let mut check = |member_id: &str, generation: i32| {
        let committer = CommitIdentity {
            member_id,
            instance: None,
            generation,
        };
        bench.group.check_commit(committer, &[], bench.effects.now)
    };
    assert_eq!(check("a", 1), Ok(()));
    assert_eq!(check("a", 0), Err(ResponseError::IllegalGeneration));
    assert_eq!(check("x", 1), Err(ResponseError::UnknownMemberId));
    assert_eq!(check("", -1), Err(ResponseError::UnknownMemberId));
}

#[test]
fn an_empty_group_accepts_offset_commits_without_a_generation() {
    let mut bench = Bench::new();
    let mut non_member = CommitIdentity {
        member_id: "",
        instance: None,
        generation: -1,
    };
    assert_eq!(
        bench.group.check_commit(non_member, &[], bench.effects.now),
        Ok(())
    );
    non_member.generation = 3;
    let answer = bench.group.check_commit(non_member, &[], bench.effects.now);
    assert_eq!(answer, Err(ResponseError::UnknownMemberId));
}

#[test]
fn a_consumer_group_rejects_offset_commits_in_the_sync_phase_of_a_rebalance() {
    let mut bench = Bench::stable(&["a"]);
    let committer = CommitIdentity {
        member_id: "a",
        instance: None,
        generation: 1,
    };
    bench.join(newcomer("b"));
    assert_eq!(
        bench.group.check_commit(committer, &[], bench.effects.now),
        Ok(())
    );
    bench.join(member("a"));
    let committer = CommitIdentity {
        generation: 2,
        ..committer
    };
    let answer = bench.group.check_commit(committer, &[], bench.effects.now);
    assert_eq!(answer, Err(ResponseError::RebalanceInProgress));
}

#[test]
fn a_group_reloaded_from_the_log_keeps_its_members_generation_and_assignments() {
    let mut bench = Bench::new();
    bench.join(static_newcomer("i", "a"));
    let b = bench.join(newcomer("b"));
    bench.join(JoinRequest {
        instance: Some("i".into()),
        ..member("a")
    });
    bench.joined(b).unwrap().unwrap();
    bench.sync("a", 2, &["a", "b"]);
    let stored = bench.store(Ok(()));
    let mut reloaded = bench.reloaded(stored.clone());
    assert_eq!(reloaded.metadata_record(&reloaded.assignment()).value, {
        let record = bench.group.metadata_record(&bench.assignments());
        let mut value = GroupValue::decode(&record.value.unwrap()).unwrap();
        value.since = stored.since;
        Some(value.encode())
    });
    assert_eq!(reloaded.state_name(), "Stable");
    assert_eq!(reloaded.heartbeat("b", None, 2, bench.effects.now), Ok(()));
    assert_eq!(
        reloaded.heartbeat("a", Some("i"), 2, bench.effects.now),
        Ok(())
    );
    assert_eq!(
        reloaded.heartbeat("x", Some("i"), 2, bench.effects.now),
        Err(ResponseError::FencedInstanceId)
    );
    let session_ends = bench.effects.now.at + SESSION;
    assert_eq!(reloaded.deadline(), Some(session_ends));
}

#[test]
fn members_rejoin_into_the_next_generation_after_a_coordinator_change() {
    let mut bench = Bench::new();
    bench.join_now(newcomer("a")).unwrap();
    bench.sync("a", 1, &["a"]);
    let stored = bench.store(Ok(()));
    bench.group = bench.reloaded(stored);
    let joined = bench.join_now(member("a")).unwrap();
    assert_eq!(joined.generation, 2);
    assert_eq!(joined.leader, "a");
}
