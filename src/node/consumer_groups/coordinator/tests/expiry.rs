//! Tests of the expiry of offsets and groups.

use super::*;

#[test]
fn offsets_of_an_empty_group_expire_after_the_retention_time() {
    let mut bench = Bench::new();
    bench.stable("g");
    bench.commit_to("h", "t", 0, 1);
    bench.store_all();
    bench.pass(RETENTION);
    bench.store_all();
    bench
        .coordinator
        .expire_offsets(RETENTION, &mut bench.effects);
    bench.store_all();
    assert_eq!(bench.offset("h", "t", 0), None);
    bench.reload();
    assert_eq!(bench.coordinator.groups().count(), 0, "groups go as well");
}

#[test]
fn offset_expiration_removes_a_consumer_group_that_has_no_offsets_left() {
    let mut bench = Bench::new();
    bench.commit_to("g", "t", 0, 1);
    bench.store_all();
    let request = bench.request();
    let offsets = [("t".to_owned(), 0)];
    let deleted = bench
        .coordinator
        .delete_offsets("g", &offsets, request, &mut bench.effects);
    assert_eq!(deleted, Ok(vec![Ok(())]));
    bench.store_all();
    assert_eq!(bench.offset("g", "t", 0), None);
    assert!(bench.coordinator.group("g").is_some());
    bench
        .coordinator
        .expire_offsets(RETENTION, &mut bench.effects);
    bench.store_all();
    assert_eq!(bench.coordinator.groups().count(), 0);
}

/// Commits an offset of group "g" that expires at this time.
fn commit_until(bench: &mut Bench, topic: &str, expires_at: i64) {
    let mut change = change(topic, 0, 1, bench.effects.now.wall_ms);
    change.value.as_mut().unwrap().expires_at = Some(expires_at);
    bench.log.push(requests::offset_record("g", &change));
    bench.reload();
}

fn offsets_after_expiry(bench: &mut Bench, retention: Duration) -> [Option<i64>; 2] {
    bench
        .coordinator
        .expire_offsets(retention, &mut bench.effects);
    bench.store_all();
    ["t", "u"].map(|topic| bench.offset("g", topic, 0))
}

#[test]
fn an_offset_commit_can_override_the_default_offset_retention_time() {
    for retention in [Duration::ZERO, RETENTION] {
        let mut bench = Bench::new();
        commit_until(&mut bench, "t", i64::MAX);
        commit_until(&mut bench, "u", 0);
        assert_eq!(offsets_after_expiry(&mut bench, retention), [Some(1), None]);
    }
}

#[test]
fn offsets_of_a_stable_group_expire_only_for_topics_it_does_not_subscribe_to() {
    let mut bench = Bench::new();
    bench.commit_to("g", "t", 0, 1);
    bench.commit_to("g", "u", 0, 1);
    bench.store_all();
    bench.stable_with("g", chronik_protocol::assign::encode_subscription("t"));
    assert_eq!(offsets_after_expiry(&mut bench, RETENTION), [Some(1); 2]);
    assert_eq!(
        offsets_after_expiry(&mut bench, Duration::ZERO),
        [Some(1), None]
    );
}

#[test]
fn committed_offsets_do_not_expire_before_the_offset_retention_period_ends() {
    let mut bench = Bench::new();
    bench.stable("g");
    let request = bench.request();
    let commit = OffsetCommit {
        request,
        changes: vec![change("t", 0, 1, 0)],
        transaction: None,
    };
    let member = CommitIdentity {
        member_id: "m",
        instance: None,
        generation: 1,
    };
    bench
        .coordinator
        .commit("g", member, commit, &mut bench.effects);
    bench.commit_to("h", "t", 0, 1);
    bench.store_all();
    bench.effects.now.wall_ms += RETENTION.as_millis() as i64 - 1;
    bench
        .coordinator
        .expire_offsets(RETENTION, &mut bench.effects);
    assert_eq!(bench.effects.writes, []);
}
