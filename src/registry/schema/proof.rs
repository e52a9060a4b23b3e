//! The bookkeeping of a comparison of two schemas that may be recursive.

use std::collections::HashMap;
use std::hash::Hash;

use indexmap::IndexSet;

use super::{Result, SchemaError, check_effort, error};

/// `Pair` identifies a part of the reader and a part of the writer.
pub(super) struct Proof<Pair> {
    /// The pairs that are proved or being proved, so that recursive schemas end.
    assumed: IndexSet<Pair>,
    refuted: HashMap<Pair, SchemaError>,
    comparisons: usize,
    depth: usize,
}

impl<Pair: Copy + Eq + Hash> Proof<Pair> {
    pub(super) fn new() -> Self {
        Self {
            assumed: IndexSet::new(),
            refuted: HashMap::new(),
            comparisons: 0,
            depth: 0,
        }
    }

    /// Runs `compare`, unless the result for this pair is known. Also fails if the comparison has taken too many steps.
    pub(super) fn prove(
        &mut self,
        pair: Pair,
        compare: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        check_effort(self.comparisons, self.depth)?;
        if let Some(cause) = self.refuted.get(&pair) {
            return Err(cause.clone());
        }
        let known = self.assumed.len();
        if !self.assumed.insert(pair) {
            return Ok(());
        }

        self.comparisons += 1;
        self.depth += 1;
        let result = compare(self);
        self.depth -= 1;
        result.inspect_err(|cause| {
            // The pairs since then may rest on this one.
            self.assumed.truncate(known);
            self.refuted.insert(pair, cause.clone());
        })
    }
}

/// Succeeds if `check` does for one of the candidates. Otherwise returns the first error.
pub(super) fn any<T>(
    candidates: impl IntoIterator<Item = T>,
    mut check: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let mut first = None;
    for candidate in candidates {
        let Err(cause) = check(candidate) else {
            return Ok(());
        };
        first.get_or_insert(cause);
    }
    Err(first.unwrap_or_else(|| error("no value is allowed")))
}
