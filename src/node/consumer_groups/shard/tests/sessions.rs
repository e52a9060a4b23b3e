//! The sessions of members when the coordinator's process is paused, or its node is fenced.

use super::*;

const SESSION: Duration = Duration::from_secs(1);

impl Stage {
    async fn with_member() -> Self {
        let stage = Self::leading();
        stage.join(SESSION).await.unwrap();
        stage.sync().await.unwrap();
        stage
    }

    async fn heartbeat(&self) -> Result<(), ResponseError> {
        let member = CommitIdentity {
            member_id: "m",
            instance: None,
            generation: 1,
        };
        self.shard
            .execute(|coordinator, effects| coordinator.heartbeat("g", member, effects.now))
            .await?
    }

    /// Stops appends, and waits until the coordinator has dropped its state and reads the log as a standby.
    async fn fence(&self) {
        let reads = self.log.reads();
        self.log
            .set_append_mode(Mode::Refuse(ResponseError::NotLeaderOrFollower));
        self.log.become_follower();
        until(async || self.log.reads() > reads).await;
    }
}

/// Blocks the only thread of the runtime, so that no timer fires, as under SIGSTOP.
#[expect(
    clippy::disallowed_methods,
    reason = "the pause is the fault under test"
)]
fn pause_for_a_session() {
    std::thread::sleep(SESSION);
}

#[tokio::test]
async fn a_heartbeat_that_precedes_the_timer_does_not_renew_an_expired_session() {
    let stage = Stage::with_member().await;
    pause_for_a_session();
    assert_eq!(stage.heartbeat().await, Err(ResponseError::UnknownMemberId));
    stage.close().await;
}

#[tokio::test]
async fn a_member_that_expired_during_a_pause_stays_removed_after_each_reload() {
    let stage = Stage::with_member().await;
    pause_for_a_session();
    for _ in 0..2 {
        stage.fence().await;
        stage.log.lead(1);
        assert_eq!(stage.heartbeat().await, Err(ResponseError::UnknownMemberId));
    }
    stage.close().await;
}

#[tokio::test]
async fn a_member_stays_if_another_node_may_have_received_its_heartbeats() {
    let stage = Stage::with_member().await;
    pause_for_a_session();
    stage.fence().await;
    stage.log.lead(3);
    assert_eq!(stage.heartbeat().await, Ok(()));
    stage.close().await;
}

#[tokio::test]
async fn a_session_does_not_expire_while_the_coordinator_rejects_heartbeats() {
    let stage = Stage::with_member().await;
    stage.fence().await;
    pause_for_a_session();
    stage.log.lead(1);
    assert_eq!(stage.heartbeat().await, Ok(()));
    stage.close().await;
}
