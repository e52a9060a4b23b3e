//! Runs each instance of the model service as a task.

use std::cell::RefCell;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use async_trait::async_trait;
use nix::sys::signal::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::AT_LEAST_ONCE;
use super::cluster::POLL;
use super::service::{ModelService, ServiceInstance};
use crate::crash_test::CrashTestError;
use crate::crash_test::instances::{Age, Instances};
use crate::crash_test::launcher::{Launcher, Process};
use crate::service_history::InstanceLife;

struct ModelProcess {
    task: RefCell<JoinSet<()>>,
    is_frozen: watch::Sender<bool>,
    sigterm: CancellationToken,
}

#[async_trait(?Send)]
impl Launcher for ModelService {
    async fn start(&self, number: u32) -> Result<Box<dyn Process>, CrashTestError> {
        let is_frozen = watch::Sender::new(false);
        let sigterm = CancellationToken::new();
        let mut task = JoinSet::new();
        if self.restarts_slowly() {
            task.spawn(tokio::time::sleep(std::time::Duration::from_hours(1)));
        } else {
            let instance = ServiceInstance::new(self.clone(), number, is_frozen.subscribe());
            task.spawn(instance.run(sigterm.clone()));
        }
        Ok(Box::new(ModelProcess {
            task: RefCell::new(task),
            is_frozen,
            sigterm,
        }))
    }

    /// The test runner shows these lines if a test fails.
    fn log(&self, line: &str) {
        println!("{line}");
    }
}

#[async_trait(?Send)]
impl Process for ModelProcess {
    async fn signal(&self, signal: Signal) -> io::Result<()> {
        // Every other signal is followed by SIGCONT.
        self.is_frozen.send_replace(signal == Signal::SIGSTOP);
        match signal {
            Signal::SIGKILL => self.task.borrow_mut().abort_all(),
            Signal::SIGTERM => self.sigterm.cancel(),
            _ => {}
        }
        Ok(())
    }

    async fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        Ok(self.task.get_mut().try_join_next().map(exit_status))
    }

    async fn wait(&mut self) -> io::Result<ExitStatus> {
        let ended = self.task.get_mut().join_next().await;
        Ok(ended.map_or_default(exit_status))
    }
}

fn exit_status(ended: Result<(), tokio::task::JoinError>) -> ExitStatus {
    match ended {
        Ok(()) => ExitStatus::default(),
        Err(error) if error.is_cancelled() => ExitStatus::from_raw(Signal::SIGKILL as i32),
        Err(panic) => panic!("the model service has panicked: {panic}"),
    }
}

#[tokio::test(start_paused = true)]
async fn an_exit_removes_all_members_unless_the_exited_instance_has_known_members() {
    let service = AT_LEAST_ONCE.service();
    let life = |number| InstanceLife {
        number,
        earlier_connections: 0,
        started: Duration::ZERO,
        ended: None,
    };
    for older_member in [Some("older".to_owned()), None] {
        let mut instances = Instances::new(Instant::now());
        instances.add(service.start(1).await.unwrap(), life(1));
        instances.assign_to_newest(older_member.clone());
        instances.add(service.start(2).await.unwrap(), life(2));
        instances.assign_to_newest(["newer".to_owned()]);

        instances.signal(Age::Older, Signal::SIGKILL).await.unwrap();
        // The clock is paused, so it advances only after the aborted task has ended.
        sleep(POLL).await;
        assert!(instances.take_exited().await.unwrap().is_some());
        assert_eq!(instances.has_member("newer"), older_member.is_some());
    }
}
