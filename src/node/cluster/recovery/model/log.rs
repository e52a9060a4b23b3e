//! A log, reduced to the terms of its entries.

pub(super) type Term = u8;
/// Compared as Raft compares logs: the last term, then the length.
pub(super) type End = (Term, u8);

const LONGEST: usize = super::group::ENTRIES as usize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Log {
    terms: [Term; LONGEST],
    len: u8,
}

impl Log {
    pub(super) fn len(self) -> u8 {
        self.len
    }

    pub(super) fn is_empty(self) -> bool {
        self.len == 0
    }

    pub(super) fn end(self) -> End {
        match self.len {
            0 => End::default(),
            len => (self.terms[len as usize - 1], len),
        }
    }

    pub(super) fn push(&mut self, term: Term) {
        self.terms[self.len as usize] = term;
        self.len += 1;
    }

    /// The first `len` entries.
    pub(super) fn up_to(mut self, len: u8) -> Self {
        self.terms[len as usize..].fill(0);
        self.len = len;
        self
    }

    /// Whether `other` is a prefix of this log.
    pub(super) fn contains(self, other: Self) -> bool {
        self.common(other) == other.len
    }

    /// Appends the next entry of a leader's log and removes conflicting entries. Returns the length
    /// up to which both logs are equal.
    pub(super) fn follow(&mut self, leader: Self) -> u8 {
        let common = self.common(leader);
        if common < leader.len {
            *self = leader.up_to(common + 1);
            return common + 1;
        }
        common
    }

    fn common(self, other: Self) -> u8 {
        let shorter = self.len.min(other.len);
        let differs = |at: &u8| self.terms[*at as usize] != other.terms[*at as usize];
        (0..shorter).find(differs).unwrap_or(shorter)
    }
}
