//! Chooses numbers for the feed that no earlier test has used.
//!
//! A store may remember ids where no rule looks, such as in a table of processed events. So the numbers follow the clock.

use std::time::Duration;

/// More than a test uses in a second, on average.
const NUMBERS_PER_SECOND: u64 = 200;
/// The numbers lie between this and twice this. They fit a column of 32 bits.
const LOWEST: u64 = 100_000_000;
/// More than one test uses.
const NUMBERS_PER_TEST: u64 = 100_000;

/// `unix_time` is the present time. `old_ids` are those that the stores of the rules have.
pub(crate) fn first_unused<'a>(
    unix_time: Duration,
    old_ids: impl Iterator<Item = &'a String>,
) -> u64 {
    let mut used: Vec<u64> = old_ids.filter_map(|id| last_number(id)).collect();
    used.sort_unstable();
    let by_clock = LOWEST + unix_time.as_secs() * NUMBERS_PER_SECOND % LOWEST;
    used.into_iter().fold(by_clock, |first, old| {
        if (first..first + NUMBERS_PER_TEST).contains(&old) {
            old + 1
        } else {
            first
        }
    })
}

fn last_number(id: &str) -> Option<u64> {
    id.rsplit(|letter: char| !letter.is_ascii_digit())
        .find(|digits| !digits.is_empty())?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_number_follows_the_clock_and_the_ids_of_the_store() {
        let at = |seconds, ids: &[&str]| {
            let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
            first_unused(Duration::from_secs(seconds), ids.iter())
        };
        assert_eq!(at(1, &["7", "none"]), 100_000_200);
        assert_eq!(at(1, &["order-100000900-a", "100000300"]), 100_000_901);
    }
}
