//! Finds the instance of the service that has sent a request, and names the columns of the diagram.

use std::time::Duration;

use chronik_report::{Participant, Role};
use chronik_supervisor::traffic::FaultPeriod;
use chronik_supervisor::{Fault, ServiceFault};

use crate::Recording;
use crate::service_history::{DependencyRequest, InstanceLife};

#[derive(Clone, Copy)]
pub(super) struct Participants<'a> {
    pub recording: &'a Recording,
    /// The time of the first step. An instance that starts later is a restarted one.
    pub since: Duration,
    /// The port of the dependency, if the service has used exactly one.
    only_port: Option<u16>,
}

pub(super) fn kafka() -> Participant {
    Participant::new(Role::Broker, "Kafka")
}

impl<'a> Participants<'a> {
    pub(super) fn new(recording: &'a Recording, since: Duration) -> Self {
        let mut ports = recording
            .service
            .requests
            .iter()
            .map(|request| request.port);
        Self {
            recording,
            since,
            only_port: ports
                .next()
                .filter(|first| ports.all(|port| port == *first)),
        }
    }

    /// The sender of a request whose connection is not known.
    pub(super) fn service_at(self, at: Duration) -> Participant {
        self.only_one(at, |life| !self.is_paused(life, at))
    }

    /// The owner of a Kafka connection. While two instances run, the older one needs a new connection only if it has lost one.
    pub(super) fn service_on(self, connection: u64, at: Duration) -> Participant {
        let may_own = |life: &InstanceLife| life.earlier_connections < connection;
        let newest = self.running(at).rfind(|life| may_own(life));
        let has_older_reconnected = newest.is_some_and(|newest| {
            let mut closed = self
                .recording
                .traffic
                .closed
                .range(..=newest.earlier_connections);
            closed.any(|(_, time)| (newest.started..at).contains(time))
        });
        match newest {
            Some(_) if !has_older_reconnected => self.name(newest),
            _ => self.only_one(at, |life| may_own(life) && !self.is_paused(life, at)),
        }
    }

    pub(super) fn sender_of(self, request: &DependencyRequest) -> Participant {
        self.only_one(request.sent, |life| {
            life.started <= request.connected && !self.is_paused(life, request.connected)
        })
    }

    /// The instance that a kill, a signal or an exit concerns.
    pub(super) fn target_of(self, period: &FaultPeriod) -> Participant {
        let at = period.began;
        let lives = self.recording.service.instances.iter();
        let life = match period.fault {
            // The test records these when the instance has ended.
            Fault::Application(ServiceFault::Kill | ServiceFault::Exit) => lives
                .filter(|life| life.ended.is_some_and(|ended| ended <= at))
                .max_by_key(|life| life.ended),
            Fault::Application(ServiceFault::Stop) => self
                .running(at)
                .min_by_key(|life| life.ended.unwrap_or(Duration::MAX)),
            _ => self.running(at).next(),
        };
        self.name(life)
    }

    pub(super) fn dependency(self, port: u16) -> Participant {
        if self.only_port.is_some() {
            Participant::new(Role::Dependency, "the dependency")
        } else {
            Participant::new(Role::Dependency, format!("the dependency on port {port}"))
        }
    }

    /// The column for the store of a rule. That is the dependency if there is exactly one.
    pub(super) fn store(self) -> Participant {
        self.only_port
            .map_or(Participant::new(Role::Dependency, "the store"), |port| {
                self.dependency(port)
            })
    }

    fn running(&self, at: Duration) -> impl DoubleEndedIterator<Item = &InstanceLife> {
        let lives = self.recording.service.instances.iter();
        lives.filter(move |life| life.runs_at(at))
    }

    fn only_one(self, at: Duration, may_be: impl Fn(&InstanceLife) -> bool) -> Participant {
        let candidates: Vec<_> = self.running(at).filter(|life| may_be(life)).collect();
        match candidates[..] {
            [] => {
                let lives = &self.recording.service.instances;
                self.name(lives.iter().rfind(|life| life.started <= at))
            }
            [only] => self.name(Some(only)),
            _ => Participant::new(Role::Client, "one of the instances"),
        }
    }

    /// The test pauses only the instances that run at that moment.
    fn is_paused(self, life: &InstanceLife, at: Duration) -> bool {
        let last = self.recording.traffic.faults.iter().rfind(|period| {
            period.began <= at
                && matches!(
                    period.fault,
                    Fault::Application(ServiceFault::Pause | ServiceFault::Resume)
                )
        });
        last.is_some_and(|period| {
            period.fault == Fault::Application(ServiceFault::Pause) && life.started < period.began
        })
    }

    fn name(self, life: Option<&InstanceLife>) -> Participant {
        let first_start = self
            .recording
            .service
            .instances
            .first()
            .map_or_default(|first| first.started);
        let name = match life {
            Some(life) if life.number > 1 => "the second instance",
            Some(life) if life.started > self.since.max(first_start) => "the restarted service",
            _ => "the service",
        };
        Participant::new(Role::Client, name)
    }
}
