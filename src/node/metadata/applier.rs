//! Applies committed metadata commands and publishes the new [`MetadataImage`].

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use chronik_model::MetadataOutcome;
use tokio::sync::watch;

use super::command::Command;
use super::image::MetadataImage;
use crate::planted_bugs;
use crate::raft::{Applier, ApplyResult};
use crate::storage::LogPosition;

/// The state machine of the metadata group. It publishes a new image after every entry.
#[derive(Default)]
pub(crate) struct MetadataApplier {
    pub image: watch::Sender<Arc<MetadataImage>>,
    /// The last term whose first entry is committed. The leader of a term is announced only after
    /// this commit.
    pub noop_term: watch::Sender<u64>,
}

impl MetadataApplier {
    fn publish(
        &self,
        at: LogPosition,
        change: impl FnOnce(&mut MetadataImage) -> MetadataOutcome,
    ) -> MetadataOutcome {
        let mut outcome = MetadataOutcome::Done;
        self.image.send_modify(|image| {
            // This copies the image only if a reader holds it, so not during the replay at a start.
            let image = Arc::make_mut(image);
            outcome = change(image);
            image.applied = at.index;
        });
        outcome
    }
}

impl Applier for MetadataApplier {
    fn on_leader_noop(&mut self, at: LogPosition) {
        self.publish(at, |_| MetadataOutcome::Done);
        self.noop_term.send_replace(at.term);
    }

    fn data(&mut self, at: LogPosition, data: &Bytes) -> ApplyResult {
        let outcome = match serde_json::from_slice::<Command>(data) {
            Ok(Command::CreateTopic { topic, .. })
                if planted_bugs::skips_topic_creation(at.index) && !topic.is_internal() =>
            {
                self.publish(at, |_| MetadataOutcome::Done)
            }
            Ok(command) => self.publish(at, |image| command.apply(image, at.index)),
            Err(error) => {
                tracing::error!(index = at.index, %error, "skipped an entry of the metadata log that cannot be decoded");
                self.publish(at, |_| MetadataOutcome::Unreadable)
            }
        };
        ApplyResult::Metadata(outcome)
    }

    fn state(&self) -> Bytes {
        let image = self.image.borrow();
        serde_json::to_vec(&**image)
            .expect("an image is plain data")
            .into()
    }

    fn restore(&mut self, _at: LogPosition, state: Bytes) -> io::Result<()> {
        let snapshot = serde_json::from_slice(&state)?;
        self.image
            .send_modify(|image| Arc::make_mut(image).replace_by_snapshot(snapshot));
        Ok(())
    }

    fn next_offset(&self, _state: &Bytes) -> io::Result<i64> {
        Ok(0)
    }
}
