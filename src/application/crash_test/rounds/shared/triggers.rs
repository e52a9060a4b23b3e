//! The faults that make a service take its paths for errors, such as the one that writes a dead letter.

use chronik_supervisor::{DependencyFault, ServiceFault};

use super::messages::record_fault;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::{BadInput, Input};
use crate::crash_test::harness::Harness;
use crate::crash_test::profile::Trigger;

/// A fault of the dependencies lasts until all holds are released.
pub(crate) async fn provoke(harness: &mut Harness<'_>, trigger: Trigger) -> Outcome {
    if let Trigger::BadInput(kind) = trigger {
        return feed_bad_records(harness, kind).await;
    }
    for (dependency, relay) in harness.relays().iter().enumerate() {
        if trigger == Trigger::ErrorResponses {
            relay.reject_all();
            record_fault(harness, dependency, DependencyFault::RejectAll).await?;
        } else {
            relay.cut_off();
            record_fault(harness, dependency, DependencyFault::Down).await?;
        }
    }
    Ok(())
}

/// Writes a good record to each partition, and then a bad one.
pub(crate) async fn feed_bad_records(harness: &mut Harness<'_>, kind: BadInput) -> Outcome {
    harness.feed_and_wait(Input::OnePerPartition).await?;
    harness.check().await?;
    let starts = harness.checker().input_ends();

    harness.feed_and_wait(Input::Bad(kind)).await?;
    harness.check().await?;
    harness.note_bad_inputs_since(&starts, kind);

    harness.record(ServiceFault::BadInput).await
}
