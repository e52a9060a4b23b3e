//! Finds the faults of a time, and has the step for each kind of fault.

use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_report::{Participant, Step};
use chronik_supervisor::traffic::{FaultPeriod, Traffic};
use chronik_supervisor::{
    ClientEffect, DependencyFault, Fault, FaultApi, ProcessFault, ServiceFault,
};

use super::participants::{Participants, kafka};
use super::steps::{Window, step_at};
use crate::checks::disturbances::of_faults;

/// The faults that overlap the window. A dependency stays cut off until the event that restores it.
pub(super) fn active_faults<'a>(
    traffic: &'a Traffic,
    window: &Window,
) -> impl Iterator<Item = &'a FaultPeriod> {
    let periods = traffic.faults.iter().zip(of_faults(traffic));
    periods
        .filter(|(period, disturbance)| {
            let ended = match period.fault {
                Fault::Application(ServiceFault::Dependency(..)) => disturbance.end,
                _ if period.fault.is_instant() => period.began,
                _ => period.ended.unwrap_or(Duration::MAX),
            };
            period.began <= *window.end() && ended >= *window.start()
        })
        .map(|(period, _)| period)
}

/// Whether a broker was killed, stopped or paused.
pub(super) fn has_lost_broker(traffic: &Traffic, window: &Window) -> bool {
    active_faults(traffic, window).any(|period| matches!(period.fault, Fault::Process(..)))
}

/// Whether a fault has had this effect on the requests of clients.
pub(super) fn has_had_effect(traffic: &Traffic, effect: &ClientEffect, window: &Window) -> bool {
    active_faults(traffic, window)
        .any(|period| matches!(&period.fault, Fault::Client(client) if client.effect == *effect))
}

/// The error code that a fault puts into responses.
pub(super) fn injected_error(period: &FaultPeriod) -> Option<i16> {
    match &period.fault {
        Fault::Client(client) if let ClientEffect::Fail(_, error) = &client.effect => {
            Some(error.code)
        }
        _ => None,
    }
}

pub(super) fn has_cut_off_dependency(traffic: &Traffic, window: &Window) -> bool {
    active_faults(traffic, window).any(|period| {
        matches!(
            period.fault,
            Fault::Application(ServiceFault::Dependency(_, DependencyFault::Down))
        )
    })
}

/// `None` for a fault that the step of a [failed write](super::writes) shows better.
pub(super) fn fault_step(participants: Participants<'_>, period: &FaultPeriod) -> Option<Step> {
    let by_test = |action: &str| step_at(period.began, Participant::test(), action).to(kafka());
    Some(match &period.fault {
        Fault::Application(fault) => return service_step(participants, period, *fault),
        // Kafka has executed the request, so the request may have its own step. This step shows only the held response.
        Fault::Client(client) if let ClientEffect::HoldResponses(api) = client.effect => {
            let action = format!("holds back the response to {}", request_name(api));
            by_test(&action).to(participants.service_at(period.began))
        }
        Fault::Client(client) if let Some(api) = hit_api(&client.effect) => {
            let sender = participants.service_at(period.began);
            let action = format!(
                "sends {}{}",
                request_name(api),
                describe_outcome(&client.effect)?
            );
            step_at(period.began, sender, &action).to(kafka()).failed()
        }
        Fault::Process(node, ProcessFault::Kill) => by_test(&format!("kills the broker {node}")),
        Fault::Process(node, ProcessFault::Stop) => by_test(&format!("stops the broker {node}")),
        Fault::Process(node, ProcessFault::Pause) => by_test(&format!("pauses the broker {node}")),
        other => by_test(&format!("injects the fault '{other}'")),
    })
}

/// The request that an effect hits, if it hits only one kind.
fn hit_api(effect: &ClientEffect) -> Option<FaultApi> {
    match effect {
        ClientEffect::HoldRequests(api) | ClientEffect::HoldResponses(api) => Some(*api),
        ClientEffect::HoldWrites(_) => Some(FaultApi::Produce),
        ClientEffect::Fail(filter, _)
        | ClientEffect::LoseResponse(filter)
        | ClientEffect::DeliverLate(filter) => Some(filter.api),
        ClientEffect::Slow(_)
        | ClientEffect::CutRequests
        | ClientEffect::CutResponses
        | ClientEffect::Reset => None,
    }
}

/// Such as `a commit`, or `a JoinGroup request`.
pub(super) fn request_name(api: FaultApi) -> String {
    match api {
        FaultApi::Produce => "a batch".into(),
        FaultApi::OffsetCommit => "a commit".into(),
        _ if format!("{api:?}").starts_with(['A', 'E', 'I', 'O']) => format!("an {api:?} request"),
        _ => format!("a {api:?} request"),
    }
}

/// The end of the sentence about a request.
fn describe_outcome(effect: &ClientEffect) -> Option<String> {
    Some(match effect {
        ClientEffect::Fail(filter, _) | ClientEffect::LoseResponse(filter)
            if filter.api == FaultApi::Produce =>
        {
            return None;
        }
        ClientEffect::Fail(_, error) => format!(", and gets {}", ErrorCode(error.code).name()),
        ClientEffect::LoseResponse(_) => "; the test drops the response".into(),
        ClientEffect::HoldWrites(topic) => format!(" to {topic}; the test holds it back"),
        ClientEffect::DeliverLate(_) => "; the test delays it until after its retry".into(),
        _ => "; the test holds it back".into(),
    })
}

fn service_step(
    participants: Participants<'_>,
    period: &FaultPeriod,
    fault: ServiceFault,
) -> Option<Step> {
    let target = participants.target_of(period);
    let by_test = |action: &str| step_at(period.began, Participant::test(), action);
    let signal = |action: &str| by_test(&action.replace("{}", &target.name)).to(target.clone());
    Some(match fault {
        ServiceFault::Kill => signal("kills {}, and starts it again"),
        ServiceFault::Stop => signal("sends SIGTERM to {}"),
        ServiceFault::Pause => signal("pauses {}"),
        ServiceFault::Resume => signal("resumes {}"),
        ServiceFault::Exit => step_at(period.began, target.clone(), "exits"),
        ServiceFault::SecondInstance => by_test("starts a second instance"),
        ServiceFault::ExtraMember => by_test("joins the consumer group").to(kafka()),
        ServiceFault::BadInput => by_test("writes a bad or repeated input").to(kafka()),
        ServiceFault::ExpiredInput => by_test("deletes unread inputs").to(kafka()),
        ServiceFault::Dependency(port, DependencyFault::Down) => {
            let dependency = participants.dependency(port);
            by_test(&format!("cuts off {}", dependency.name)).to(dependency)
        }
        ServiceFault::Dependency(..) => return None,
    })
}
