//! `consume --group`: reads as a member of a consumer group, until `--max` or Ctrl-C.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::bootstrap;
use chronik_client::consumer::ConsumerEvent;
use chronik_client::group::{
    GroupConsumer, GroupError, GroupEvent, GroupSettings, MembershipError,
};

use super::sink::Sink;
use super::{Args, Target, failure, report};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, termination_signals};
use crate::cli::output::printer::Printer;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Joins the consumer group `group` and prints the records of the assigned partitions. Then commits their offsets and
/// leaves. Fails if the topic in `args` does not exist or cannot be read.
pub(super) async fn read(
    printer: &Printer,
    args: &Args,
    target: &Target,
    group: &str,
) -> CommandResult {
    check_topic(target, &args.topic).await?;
    if !args.from_beginning {
        printer.print_progress(
            "a new group waits for new records; --from-beginning prints stored ones",
        );
    }
    let mut consumer = GroupConsumer::new(GroupSettings {
        bootstrap: target.brokers.clone(),
        group: group.to_owned(),
        topic: args.topic.clone(),
        start: args.start(),
        isolation: args.isolation(),
        give_up_after: args.timeout,
    });
    let mut reading = GroupPrinter {
        printer,
        target,
        group,
        sink: Sink::new(printer, args, target),
        positions: BTreeMap::new(),
        seeking: false,
    };
    let mut signals = termination_signals()?;
    let read = tokio::select! {
        read = reading.run(&args.topic, &mut consumer) => read,
        // A group member runs until Ctrl-C or SIGTERM, so this is not an error.
        () = signals.next() => Ok(()),
    };
    if let Err(error) = consumer.leave().await {
        printer.warn(format!(
            "group {group}: the last printed records are not committed and will be read again: {error}"
        ));
    }
    read?;
    Ok(reading.sink.into_outcome(&reading.positions))
}

/// Fails if the topic does not exist. Without this check, the consumer would get no partitions and
/// wait.
async fn check_topic(target: &Target, topic: &str) -> Result<(), Failure> {
    let found = bootstrap::connect_any(&target.brokers, TIMEOUT).await;
    let (admin, _) = found.map_err(|error| target.unreachable(&error))?;
    let view = admin
        .metadata(Some(&[topic]))
        .await
        .map_err(|error| target.request_failure("look up the topic", &error))?;
    match view.topic(topic) {
        Some(found) if !found.partitions.is_empty() => Ok(()),
        _ => Err(target.no_topic(topic)),
    }
}

struct GroupPrinter<'a> {
    printer: &'a Printer,
    target: &'a Target,
    group: &'a str,
    sink: Sink<'a>,
    positions: BTreeMap<u32, i64>,
    /// Whether a failed search for the coordinator has already been reported.
    seeking: bool,
}

impl GroupPrinter<'_> {
    async fn run(&mut self, topic: &str, consumer: &mut GroupConsumer) -> Result<(), Failure> {
        while !self.sink.is_full() {
            let event = consumer.next().await;
            match event.map_err(|error| refused(self.target, topic, error))? {
                GroupEvent::Assigned {
                    generation,
                    partitions,
                } => self.report_assignment(generation, &partitions),
                GroupEvent::MembershipLost(error) => self.report_error(&error),
                GroupEvent::Consumed(ConsumerEvent::Records { partition, records }) => {
                    if let Some(next) = self.sink.add_records(partition, &records).await? {
                        consumer.mark_processed(partition, next);
                        self.positions.insert(partition, next);
                    }
                }
                GroupEvent::Consumed(other) => report(self.printer, &other),
            }
        }
        Ok(())
    }

    fn report_assignment(&mut self, generation: i32, partitions: &[u32]) {
        self.seeking = false;
        let numbers: Vec<String> = partitions.iter().map(ToString::to_string).collect();
        let assigned = match numbers.as_slice() {
            [] => String::from("no partitions assigned"),
            [one] => format!("partition {one}"),
            several => format!("partitions {}", several.join(", ")),
        };
        let group = self.group;
        self.printer.print_progress(format!(
            "group {group}, generation {generation}: {assigned}"
        ));
    }

    /// Reports a failed search for the coordinator once, although it is retried many times a
    /// second.
    fn report_error(&mut self, error: &MembershipError) {
        let line = format!("group {}: {error}", self.group);
        if matches!(error, MembershipError::Seek(_)) && !self.seeking {
            self.seeking = true;
            self.printer.print_progress(line);
        } else {
            self.printer.print_verbose(line);
        }
    }
}

fn refused(target: &Target, topic: &str, error: GroupError) -> Failure {
    match error {
        GroupError::Consume(error) => failure(target, topic, error),
        GroupError::Refused { group, source } => {
            let message = format!("group {group:?} rejected this consumer");
            Failure::new(Exit::Precondition, FailureCode::Refused, message)
                .fact(format!("caused by: {source}"))
                .hint("its members may not support the range assignor: use another --group NAME")
        }
        GroupError::Stuck { group, source } => {
            let message = format!("cannot join group {group:?}");
            Failure::new(Exit::NotReady, FailureCode::NoAnswer, message)
                .fact(format!("caused by: {source}"))
                .hint(target.status_hint())
        }
    }
}
