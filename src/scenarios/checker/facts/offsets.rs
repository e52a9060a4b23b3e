//! The first content seen at each offset of a partition.

use chronik_platform::host::HashMap;

use super::ContentId;

/// Marks an offset without a record.
const EMPTY: u32 = u32::MAX;
/// `ContentsByOffset::cells` may always grow to this length, because that needs little memory. With
/// many records it may grow to four times their number.
const ALWAYS: usize = 1 << 16;

/// Maps the offsets of a partition to the first content seen there. The offsets of an intact log
/// are dense, so most of them are in an array. Offsets outside the array are in a hash map.
#[derive(Debug)]
pub(crate) struct ContentsByOffset {
    first: i64,
    cells: Vec<u32>,
    most: usize,
    far: HashMap<i64, u32>,
    /// All offsets with a record, sorted. Filled by [`Self::build_sorted_offsets`].
    present: Vec<i64>,
}

impl ContentsByOffset {
    /// Creates an empty map from a partition's offsets to record contents. `first_offset` and `record_count` are
    /// estimates that only tune its memory layout.
    pub(crate) fn new(first_offset: i64, record_count: usize) -> Self {
        Self {
            first: first_offset,
            cells: Vec::new(),
            most: record_count.saturating_mul(4).max(ALWAYS),
            far: HashMap::default(),
            present: Vec::new(),
        }
    }

    /// Stores `content` as the record at `offset`, unless that offset already has one. Returns the earlier record if it
    /// differs from `content`, and `None` otherwise.
    pub(crate) fn insert_or_compare(
        &mut self,
        offset: i64,
        content: ContentId,
    ) -> Option<ContentId> {
        let cell = self.cell(offset);
        if *cell == EMPTY {
            *cell = content.0;
            return None;
        }
        (*cell != content.0).then_some(ContentId(*cell))
    }

    /// Builds the sorted list of the offsets that hold a record. Call it once, after adding the last record.
    pub(crate) fn build_sorted_offsets(&mut self) {
        let near = self
            .cells
            .iter()
            .enumerate()
            .filter(|(_, cell)| **cell != EMPTY);
        self.present = near.map(|(place, _)| self.first + place as i64).collect();
        self.present.extend(self.far.keys());
        self.present.sort_unstable();
    }

    /// All offsets with a record, sorted.
    pub(crate) fn offsets(&self) -> &[i64] {
        &self.present
    }

    /// Returns the content id of the record at each offset in [`Self::offsets`], in that order. A content id is the
    /// checker's number for a distinct record value.
    pub(crate) fn contents(&self) -> impl Iterator<Item = ContentId> {
        self.present.iter().map(|offset| {
            let near = || self.cells[(offset - self.first) as usize];
            ContentId(self.far.get(offset).copied().unwrap_or_else(near))
        })
    }

    fn cell(&mut self, offset: i64) -> &mut u32 {
        let place = usize::try_from(offset - self.first).unwrap_or(usize::MAX);
        if place >= self.most {
            return self.far.entry(offset).or_insert(EMPTY);
        }
        if place >= self.cells.len() {
            self.cells.resize(place + 1, EMPTY);
        }
        &mut self.cells[place]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checker_keeps_the_first_record_if_it_sees_two_different_records_at_one_offset() {
        let mut offsets = ContentsByOffset::new(5, 10);
        let far = 1 << 40;
        for offset in [5, 7, far] {
            assert_eq!(offsets.insert_or_compare(offset, ContentId(1)), None);
            assert_eq!(offsets.insert_or_compare(offset, ContentId(1)), None);
            assert_eq!(
                offsets.insert_or_compare(offset, ContentId(2)),
                Some(ContentId(1))
            );
        }
        offsets.build_sorted_offsets();
        assert_eq!(offsets.offsets(), [5, 7, far]);
        assert!(offsets.contents().eq([ContentId(1); 3]));
    }
}
