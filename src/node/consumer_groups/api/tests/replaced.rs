//! What members get from a coordinator that was replaced and has not noticed it.

use std::pin::pin;
use std::task::{Context, Waker};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, LeaveGroupRequest, SyncGroupRequest,
};

use super::membership::{beat_at, client, join_at, join_request, leave_at, settle, sync_at};
use super::*;
use crate::consumer_groups::api::membership::JoinContext;
use crate::consumer_groups::api::server_assigned;

/// The error codes of the membership requests of a member that the coordinator does not know.
async fn codes_for_unknown_member(stage: &Stage) -> [i16; 5] {
    let id = || text("newer");
    let join = join_request().with_member_id(id());
    let sync = SyncGroupRequest::default()
        .with_group_id(group("g"))
        .with_member_id(id());
    let classic_heartbeat = HeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_member_id(id());
    let leave = LeaveGroupRequest::default()
        .with_group_id(group("g"))
        .with_member_id(id());
    [
        join_at(stage, 9, join).await.error_code,
        sync_at(stage, 5, sync).await.error_code,
        beat_at(stage, 4, classic_heartbeat).await.error_code,
        leave_at(stage, 2, leave).await.error_code,
        server_assigned::heartbeat(shard(stage), 1, client(), consumer_heartbeat(id(), 1))
            .await
            .error_code,
    ]
}

/// A heartbeat with all fields, from a member without partitions.
fn consumer_heartbeat(member: StrBytes, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_member_id(member)
        .with_member_epoch(epoch)
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic("t")]))
        .with_topic_partitions(Some(Vec::new()))
}

#[tokio::test]
async fn a_replaced_coordinator_does_not_reject_a_member_of_its_successor() {
    let stage = Stage::leading();
    settle(&stage).await;
    assert_eq!(
        codes_for_unknown_member(&stage).await,
        [ResponseError::UnknownMemberId.code(); 5]
    );

    stage.log.lose_leadership_silently();
    assert_eq!(
        codes_for_unknown_member(&stage).await,
        [ResponseError::NotCoordinator.code(); 5]
    );
}

#[tokio::test]
async fn a_replaced_coordinator_does_not_repeat_its_old_assignment() {
    let stage = Stage::leading();
    let context = JoinContext {
        acl_client: None,
        image: &offsets::image(),
        ..client()
    };
    let send = |epoch| {
        server_assigned::heartbeat(
            shard(&stage),
            1,
            context,
            consumer_heartbeat(text("a"), epoch),
        )
    };
    let epoch = send(0).await.member_epoch;
    let assignment = send(epoch).await.assignment.unwrap();
    assert_eq!(assignment.topic_partitions[0].partitions, [0, 1]);

    stage.log.lose_leadership_silently();
    assert_eq!(
        send(epoch).await.error_code,
        ResponseError::NotCoordinator.code()
    );
}

#[tokio::test]
async fn a_replaced_coordinator_does_not_fence_a_newer_member_epoch() {
    let stage = Stage::leading();
    let send = |epoch| {
        server_assigned::heartbeat(
            shard(&stage),
            1,
            client(),
            consumer_heartbeat(text("a"), epoch),
        )
    };
    let newer = send(0).await.member_epoch + 1;
    assert_eq!(
        send(newer).await.error_code,
        ResponseError::FencedMemberEpoch.code()
    );

    stage.log.lose_leadership_silently();
    assert_eq!(
        send(newer).await.error_code,
        ResponseError::NotCoordinator.code()
    );
}

#[tokio::test]
async fn a_replaced_coordinator_acknowledges_neither_a_sync_nor_a_leave() {
    let stage = Stage::leading();
    let member = settle(&stage).await;
    let sync = SyncGroupRequest::default()
        .with_group_id(group("g"))
        .with_generation_id(1)
        .with_member_id(member.clone());
    let leave = LeaveGroupRequest::default()
        .with_group_id(group("g"))
        .with_member_id(member);

    stage.log.lose_leadership_silently();
    let codes = [
        sync_at(&stage, 5, sync).await.error_code,
        leave_at(&stage, 2, leave).await.error_code,
    ];
    assert_eq!(codes, [ResponseError::NotCoordinator.code(); 2]);
}

#[tokio::test]
async fn a_replaced_coordinator_does_not_fence_a_static_member_whose_join_is_waiting() {
    let stage = Stage::leading();
    settle(&stage).await;
    let join = || {
        join_at(
            &stage,
            9,
            join_request().with_group_instance_id(Some(text("static"))),
        )
    };
    let mut context = Context::from_waker(Waker::noop());

    let mut first = pin!(join());
    let mut second = pin!(join());
    assert!(first.as_mut().poll(&mut context).is_pending());
    assert!(second.as_mut().poll(&mut context).is_pending());
    assert_eq!(
        first.await.error_code,
        ResponseError::FencedInstanceId.code()
    );

    stage.log.lose_leadership_silently();
    assert!(pin!(join()).poll(&mut context).is_pending());
    assert_eq!(
        second.await.error_code,
        ResponseError::NotCoordinator.code()
    );
}

#[tokio::test]
async fn leadership_in_a_later_term_does_not_confirm_a_result() {
    let stage = Stage::leading();
    let result = stage
        .shard
        .execute_then_confirm(|_, _| stage.log.lead(99), |()| false);
    assert_eq!(result.await, Err(ResponseError::NotCoordinator));
}

#[tokio::test]
async fn a_classic_heartbeat_and_a_new_member_id_need_no_confirmation() {
    let stage = Stage::leading();
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_generation_id(1)
        .with_member_id(settle(&stage).await);

    stage.log.lose_leadership_silently();
    assert_eq!(beat_at(&stage, 4, heartbeat).await.error_code, 0);
    assert_eq!(
        join_at(&stage, 9, join_request()).await.error_code,
        ResponseError::MemberIdRequired.code()
    );
}

#[tokio::test]
async fn a_heartbeat_response_without_an_assignment_needs_no_confirmation() {
    let stage = Stage::leading();
    let send = |request| server_assigned::heartbeat(shard(&stage), 1, client(), request);
    let epoch = send(consumer_heartbeat(text("a"), 0)).await.member_epoch;
    let unchanged = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_member_id(text("a"))
        .with_member_epoch(epoch);

    stage.log.lose_leadership_silently();
    let response = send(unchanged).await;
    assert_eq!((response.error_code, response.assignment), (0, None));
}
