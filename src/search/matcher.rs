//! Decides whether a record matches a query, in one pass over the record's values.

use std::ops::ControlFlow;

use chronik_protocol::records::Record;
use tokio::time::Instant;

use crate::document::{self, Place, ValueSink};
use crate::query::{Condition, Query};
use crate::scalar::Scalar;

/// The matcher looks at the clock after this much work, counted in values and bytes of text. One large record can keep
/// a large query busy for minutes.
const WORK_PER_CLOCK_CHECK: usize = 100_000;

pub(crate) struct Matcher<'q> {
    query: &'q Query,
    /// The conditions of the query from left to right, and whether a value of the current record has satisfied each.
    conditions: Vec<(&'q Condition, bool)>,
    deadline: Instant,
    work: usize,
}

impl<'q> Matcher<'q> {
    pub(crate) fn new(query: &'q Query, deadline: Instant) -> Self {
        let mut conditions = Vec::new();
        collect_conditions(query, &mut conditions);
        Self {
            query,
            conditions,
            deadline,
            work: 0,
        }
    }

    /// Whether a decoded record matches. `Break` if the deadline has passed.
    pub(crate) fn matches(&mut self, partition: u32, record: &Record) -> ControlFlow<(), bool> {
        self.restart();
        if !self.conditions.is_empty() {
            document::visit(partition, record, self)?;
        }
        let mut results = self
            .conditions
            .iter()
            .map(|(_, is_satisfied)| *is_satisfied);
        ControlFlow::Continue(evaluate(self.query, &mut results))
    }
}

impl ValueSink for Matcher<'_> {
    fn value(&mut self, place: Place<'_>, value: Scalar<'_>) -> ControlFlow<()> {
        for (condition, is_satisfied) in &mut self.conditions {
            self.work += 1;
            if !*is_satisfied && condition.applies_to(place) {
                *is_satisfied = condition.is_satisfied_by(value);
                self.work += condition.cost(value);
            }
            if self.work >= WORK_PER_CLOCK_CHECK {
                self.work = 0;
                if Instant::now() >= self.deadline {
                    return ControlFlow::Break(());
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn needs_document(&self) -> bool {
        self.conditions
            .iter()
            .any(|(condition, _)| condition.field.is_in_document())
    }

    fn restart(&mut self) {
        for (_, is_satisfied) in &mut self.conditions {
            *is_satisfied = false;
        }
    }
}

fn collect_conditions<'q>(query: &'q Query, found: &mut Vec<(&'q Condition, bool)>) {
    match query {
        Query::Any(condition) => found.push((condition, false)),
        Query::Bool {
            must,
            should,
            must_not,
            ..
        } => {
            for inner in must.iter().chain(should).chain(must_not) {
                collect_conditions(inner, found);
            }
        }
    }
}

/// Takes one result for each condition, in the order of [`collect_conditions`].
fn evaluate(query: &Query, results: &mut dyn Iterator<Item = bool>) -> bool {
    let Query::Bool {
        must,
        should,
        must_not,
        at_least,
    } = query
    else {
        return results.next() == Some(true);
    };
    let mut count_true = |queries: &[Query]| {
        queries
            .iter()
            .filter(|inner| evaluate(inner, results))
            .count()
    };
    let required = count_true(must);
    let optional = count_true(should);
    let forbidden = count_true(must_not);
    required == must.len() && optional >= *at_least && forbidden == 0
}
