//! Chooses the one statement that gets an error.
//!
//! It goes by the text of a statement, and not by its position among the messages. The position changes when a driver
//! prepares a statement or a pool checks a connection, so a count of messages could step over a statement.

use std::collections::HashMap;

use tokio::sync::oneshot;

use crate::crash_test::dependency::protocol::without_values;

/// An SQL statement or an HTTP request, without what differs from one record to the next.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Statement {
    /// Its text, with `?` for each value.
    shape: String,
    /// How many statements of this shape have come since the test chose to reject one, including this one.
    occurrence: u32,
}

/// Delays the error of a statement until this value is dropped.
pub(crate) struct HeldRejection {
    pub statement: Statement,
    _release_on_drop: oneshot::Sender<()>,
}

pub(super) struct PendingRejection {
    is_target: Box<dyn FnMut(&Statement) -> bool + Send>,
    occurrences: HashMap<String, u32>,
    /// `None` once a statement was chosen.
    reply: Option<oneshot::Sender<HeldRejection>>,
}

impl Statement {
    /// Whether this is the first statement of its shape among those that one record causes.
    pub(crate) fn is_first_of_its_shape(&self) -> bool {
        self.occurrence == 1
    }

    pub(super) fn is_like(&self, text: &str) -> bool {
        self.shape == without_values(text)
    }
}

impl PendingRejection {
    pub(super) fn new(
        is_target: impl FnMut(&Statement) -> bool + Send + 'static,
    ) -> (Self, oneshot::Receiver<HeldRejection>) {
        let (reply, held) = oneshot::channel();
        let pending = Self {
            is_target: Box::new(is_target),
            occurrences: HashMap::new(),
            reply: Some(reply),
        };
        (pending, held)
    }

    /// If this statement gets the error, returns a channel that closes when the test releases it.
    pub(super) fn offer(&mut self, text: &str) -> Option<oneshot::Receiver<()>> {
        let shape = without_values(text);
        let occurrence = self.occurrences.entry(shape.clone()).or_default();
        *occurrence += 1;
        let statement = Statement {
            shape,
            occurrence: *occurrence,
        };
        let reply = self.reply.take_if(|_| (self.is_target)(&statement))?;
        let (release, released) = oneshot::channel();
        let held = HeldRejection {
            statement,
            _release_on_drop: release,
        };
        reply.send(held).ok().map(|()| released)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The index of the statement that gets the error, and that statement.
    fn reject_new(known: Vec<Statement>, texts: &[&str]) -> Option<(usize, Statement)> {
        let (mut pending, mut held) =
            PendingRejection::new(move |statement| !known.contains(statement));
        let index = texts
            .iter()
            .position(|text| pending.offer(text).is_some())?;
        Some((index, held.try_recv().ok()?.statement))
    }

    #[test]
    fn each_statement_is_hit_once_although_its_values_and_its_position_change() {
        let mut known = Vec::new();
        for (texts, expected) in [
            (&["select a from pool", "insert (1, 'a')"][..], 0),
            (&["insert (2, 'b')", "insert (2, 'c')", "merge"], 0),
            (
                &[
                    "select a from pool",
                    "insert (3, '')",
                    "insert (3, 'e')",
                    "merge",
                ],
                2,
            ),
            (&["insert (4, 'f')", "insert (4, 'g')", "merge"], 2),
        ] {
            let (index, statement) = reject_new(known.clone(), texts).unwrap();
            assert_eq!(index, expected, "{texts:?}");
            known.push(statement);
        }
        assert_eq!(reject_new(known, &["insert (5, 'h')", "merge"]), None);
    }
}
