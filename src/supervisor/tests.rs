//! Tests the supervisor with a shell script instead of a node. The script follows the contract of
//! `chronik-dev node`, so these tests show that the supervisor depends on that contract only.

use std::future::pending;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use chronik_ports::PlanPolicy;
use tokio::sync::broadcast;

use super::run::{SupervisorSetup, run};
use super::*;

/// Reports that its ports are bound, but answers no requests. Exits when its stdin is closed.
const NEVER_READY: &str = r#"#!/bin/sh
echo '{"event":"bound"}'
echo 'this is no report'
echo 'INFO alive' >&2
read -r _ || true
exit 0
"#;

/// Reports a fatal error and exits.
const DYING: &str = r#"#!/bin/sh
echo '{"event":"fatal","error":"the disk is on fire","hint":"call somebody"}'
echo 'ERROR flames' >&2
exit 9
"#;

/// Ignores both the end of its stdin and SIGTERM.
const IGNORES_SIGTERM: &str = r#"#!/bin/sh
trap '' TERM
echo '{"event":"bound"}'
while :; do read -r _ < /dev/zero; done
"#;

/// A supervisor that ignores the end of its stdin and exits on SIGTERM.
const IGNORES_CLOSED_STDIN: &str = r"#!/bin/sh
trap 'exit 0' TERM
cat > /dev/null
while :; do sleep 1 > /dev/null & wait $!; done
";

struct Stage {
    root: tempfile::TempDir,
}

impl Stage {
    fn new() -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
        }
    }

    fn user_dirs(&self) -> UserDirs {
        UserDirs {
            data_home: self.root.path().join("data"),
            runtime: Some(self.root.path().to_owned()),
            temp: self.root.path().to_owned(),
        }
    }

    fn program(&self, script: &str) -> PathBuf {
        let path = self.root.path().join("stand-in");
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
        path
    }

    fn request(&self, wait: AwaitedNodes, timeout: Duration) -> LaunchRequest {
        LaunchRequest {
            nodes: Some(2),
            ports: PlanPolicy::Random,
            wait,
            timeout,
            ..LaunchRequest::new(self.name())
        }
    }

    #[expect(clippy::unused_self, reason = "a name belongs to its stage")]
    fn name(&self) -> ClusterName {
        "dev".parse().unwrap()
    }

    async fn play(
        &self,
        script: &str,
        request: LaunchRequest,
    ) -> (SupervisorExit, Vec<ClusterEvent>) {
        let (cluster_events, mut received) = broadcast::channel(1024);
        let setup = SupervisorSetup {
            user_dirs: self.user_dirs(),
            spawner: Spawner::for_program(self.program(script)),
            page_routes: |_| chronik_ports::http::Router::new(),
            apply_project: |_, _| unreachable!("these clusters have no project"),
        };
        let ended = run(setup, &request, cluster_events, pending()).await;
        let mut events = Vec::new();
        while let Ok(event) = received.try_recv() {
            events.push(event);
        }
        (ended.unwrap(), events)
    }
}

fn gone(pid: u32) -> bool {
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid.cast_signed()), None).is_err()
}

fn all_gone(events: &[ClusterEvent]) -> bool {
    events.iter().all(|event| match event {
        ClusterEvent::NodeSpawned { pid, .. } => gone(*pid),
        _ => true,
    })
}

#[tokio::test]
async fn the_supervisor_reports_the_log_of_a_node_that_exits_during_startup() {
    let stage = Stage::new();
    let request = stage.request(AwaitedNodes::All, Duration::from_secs(20));
    let (ended, events) = stage.play(DYING, request).await;
    let SupervisorExit::Failed(trouble) = ended else {
        panic!("{ended:?}")
    };
    assert_eq!(trouble.code, ControlErrorCode::NodeDied);
    assert!(
        trouble.message.contains("exit code 9 (disk failure"),
        "{}",
        trouble.message
    );
    let facts = trouble.facts.join("\n");
    assert!(facts.contains("node error: the disk is on fire"), "{facts}");
    assert!(facts.contains("ERROR flames"), "{facts}");
    assert!(trouble.hints.contains(&String::from("call somebody")));
    assert!(all_gone(&events));
    assert!(matches!(events.last(), Some(ClusterEvent::Failed { .. })));
}

#[tokio::test]
async fn a_startup_timeout_reports_what_each_node_waited_for() {
    let stage = Stage::new();
    let request = stage.request(AwaitedNodes::All, Duration::from_secs(2));
    let (ended, events) = stage.play(NEVER_READY, request).await;
    let SupervisorExit::Failed(trouble) = ended else {
        panic!("{ended:?}")
    };
    assert_eq!(trouble.code, ControlErrorCode::NotReady);
    let facts = trouble.facts.join("\n");
    assert!(
        facts.contains("node-2 waits for node-1 (0/1 peers reached)"),
        "{facts}"
    );
    let chatter = |event: &ClusterEvent| matches!(event, ClusterEvent::Notice { text } if text.contains("not a report"));
    assert!(events.iter().any(chatter));
    assert!(all_gone(&events));
}

#[tokio::test]
async fn a_running_supervisor_executes_the_pause_resume_kill_and_down_commands() {
    let stage = Stage::new();
    let request = stage.request(AwaitedNodes::None, Duration::from_secs(20));
    let user_dirs = stage.user_dirs();
    let name = stage.name();
    let visit = async {
        let handle = loop {
            match ClusterHandle::connect(&user_dirs, &name).await {
                Ok(handle) => break handle,
                Err(_not_yet) => tokio::task::yield_now().await,
            }
        };
        let act = async |action, select: &str| {
            let select = select.parse().unwrap();
            handle.apply_action(action, select, None).await
        };
        let paused = act(NodeAction::Pause, "2").await.unwrap();
        assert_eq!(paused.nodes, [chronik_model::NodeId(2)]);
        let status = handle.status().await.unwrap();
        assert_eq!(status.nodes[1].state, NodeState::Paused);
        assert_eq!(status.faults[0].text, "pause node-2");
        act(NodeAction::Resume, "2").await.unwrap();
        act(NodeAction::Kill, "1").await.unwrap();
        let status = handle.status().await.unwrap();
        assert_eq!(status.nodes[0].state, NodeState::Exited);
        assert!(!status.nodes[0].died, "the exit was expected");
        let unknown = act(NodeAction::Kill, "7").await.unwrap_err();
        assert_eq!(unknown.code, ControlErrorCode::Usage);
        handle.down().await.unwrap();
    };
    let ((ended, events), ()) = tokio::join!(stage.play(NEVER_READY, request), visit);
    assert_eq!(ended, SupervisorExit::Asked);
    assert!(all_gone(&events));
    let refused = ClusterHandle::connect(&stage.user_dirs(), &stage.name()).await;
    assert_eq!(refused.unwrap_err().code, ControlErrorCode::NotRunning);
}

#[tokio::test]
async fn a_node_that_does_not_stop_is_killed_after_the_grace_period() {
    let stage = Stage::new();
    let request = LaunchRequest {
        nodes: Some(1),
        ..stage.request(AwaitedNodes::All, Duration::from_millis(200))
    };
    let (_, events) = stage.play(IGNORES_SIGTERM, request).await;
    let killed = |event: &ClusterEvent| {
        matches!(
            event,
            ClusterEvent::NodeExited {
                exit: ProcessExit::Signal(9),
                ..
            }
        )
    };
    assert!(events.iter().any(killed), "{events:?}");
    assert!(all_gone(&events));
}

#[tokio::test]
async fn a_second_stop_request_forces_an_unresponsive_supervisor_to_exit() {
    let stage = Stage::new();
    let spawner = Spawner::for_program(stage.program(IGNORES_CLOSED_STDIN));
    let request = stage.request(AwaitedNodes::None, Duration::from_secs(20));
    let log = std::fs::File::create(stage.root.path().join("log")).unwrap();
    let launched = launch(&spawner, &request, log, &stage.user_dirs())
        .await
        .unwrap();
    let mut patient = false;
    let hurry = async || {
        if std::mem::replace(&mut patient, true) {
            pending::<()>().await;
        }
    };
    assert_eq!(launched.stop_or_kill(hurry).await, Ok(StopOutcome::Hurried));
}

#[tokio::test]
async fn a_supervisor_exit_during_startup_is_reported_as_a_bug_unless_sigkill_caused_it() {
    for (last, code) in [
        ("kill -KILL $$", ControlErrorCode::Interrupted),
        ("kill -SEGV $$", ControlErrorCode::Bug),
        ("exit 1", ControlErrorCode::Bug),
    ] {
        let stage = Stage::new();
        let script = format!("#!/bin/sh\nread -r _\n{last}\n");
        let spawner = Spawner::for_program(stage.program(&script));
        let request = stage.request(AwaitedNodes::All, Duration::from_secs(20));
        let log = std::fs::File::create(stage.root.path().join("log")).unwrap();
        let mut launched = launch(&spawner, &request, log, &stage.user_dirs())
            .await
            .unwrap();
        let trouble = launched.wait_ready(|_| {}).await.unwrap_err();
        assert_eq!(trouble.code, code, "{last}: {trouble:?}");
    }
}
