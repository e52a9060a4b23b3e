//! Scraped Prometheus histograms, and quantiles computed from them.

/// Buckets by upper bound, smallest first. The last bound is infinite.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Histogram {
    /// `(upper bound, cumulative count)`, both ascending.
    cumulative_buckets: Vec<(f64, f64)>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Quantile {
    /// The quantile, estimated within its bucket.
    About(f64),
    /// The quantile is above the largest finite bucket bound. The value is that bound.
    MoreThan(f64),
}

impl Histogram {
    /// Builds a histogram from buckets given as (upper bound, cumulative count). Returns `None` if the counts decrease
    /// or the highest bound is not infinite.
    pub(super) fn new(mut cumulative_buckets: Vec<(f64, f64)>) -> Option<Self> {
        cumulative_buckets.sort_by(|(one, _), (other, _)| one.total_cmp(other));
        let grows = cumulative_buckets.is_sorted_by(|(_, one), (_, other)| one <= other);
        let (last, _) = cumulative_buckets.last()?;
        (grows && last.is_infinite()).then_some(Self { cumulative_buckets })
    }

    /// The number of observed values in all buckets together.
    pub(super) fn count(&self) -> f64 {
        self.cumulative_buckets
            .last()
            .map_or(0.0, |(_, count)| *count)
    }

    /// Returns a histogram of only the observations made since `earlier`, an older reading of the same metric. Returns
    /// `None` if their bucket bounds differ or a count has decreased, as after a node restart.
    pub(super) fn since(&self, earlier: &Self) -> Option<Self> {
        let pairs = self
            .cumulative_buckets
            .iter()
            .zip(&earlier.cumulative_buckets);
        let same = pairs
            .clone()
            .all(|(now, then)| now.0.total_cmp(&then.0).is_eq())
            && self.cumulative_buckets.len() == earlier.cumulative_buckets.len();
        let left = pairs.map(|(now, then)| (now.0, now.1 - then.1)).collect();
        let left = Self {
            cumulative_buckets: left,
        };
        let first = left
            .cumulative_buckets
            .first()
            .map_or(0.0, |(_, count)| *count);
        (same && first >= 0.0 && left.counts().iter().all(|count| *count >= 0.0)).then_some(left)
    }

    /// Returns the number of values in each bucket. Unlike the counts that Prometheus reports, these are not
    /// cumulative.
    pub(super) fn counts(&self) -> Vec<f64> {
        let before =
            std::iter::once(0.0).chain(self.cumulative_buckets.iter().map(|(_, count)| *count));
        self.cumulative_buckets
            .iter()
            .zip(before)
            .map(|((_, count), before)| count - before)
            .collect()
    }

    /// The quantile for `share` (such as 0.99), computed like Prometheus' `histogram_quantile`:
    /// values are assumed to be spread evenly within a bucket. `None` if the histogram is empty.
    pub(super) fn quantile(&self, share: f64) -> Option<Quantile> {
        let rank = share * self.count();
        if self.count() <= 0.0 {
            return None;
        }
        let at = self
            .cumulative_buckets
            .iter()
            .position(|(_, count)| *count >= rank && *count > 0.0)?;
        let (from, below) = match at.checked_sub(1) {
            Some(before) => self.cumulative_buckets[before],
            None => (0.0, 0.0),
        };
        let (to, upto) = self.cumulative_buckets[at];
        if to.is_infinite() {
            return Some(Quantile::MoreThan(from));
        }
        let within = (rank - below) / (upto - below).max(f64::MIN_POSITIVE);
        Some(Quantile::About(from + (to - from) * within.clamp(0.0, 1.0)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const INF: f64 = f64::INFINITY;

    fn histogram(buckets: &[(f64, f64)]) -> Histogram {
        Histogram::new(buckets.to_vec()).unwrap()
    }

    #[test]
    fn a_quantile_is_interpolated_within_its_bucket() {
        let found = histogram(&[(1.0, 0.0), (2.0, 50.0), (4.0, 99.0), (INF, 100.0)]);
        assert_eq!(found.quantile(0.5), Some(Quantile::About(2.0)));
        assert_eq!(found.quantile(0.25), Some(Quantile::About(1.5)));
        assert_eq!(found.quantile(0.99), Some(Quantile::About(4.0)));
        assert_eq!(found.quantile(0.995), Some(Quantile::MoreThan(4.0)));
        assert_eq!(found.counts(), [0.0, 50.0, 49.0, 1.0]);
    }

    #[test]
    fn an_empty_histogram_has_no_quantile() {
        let found = histogram(&[(1.0, 0.0), (INF, 0.0)]);
        assert_eq!(found.quantile(0.5), None);
    }

    #[test]
    fn subtracting_an_earlier_histogram_gives_the_increase_of_each_bucket() {
        let then = histogram(&[(1.0, 3.0), (INF, 4.0)]);
        let now = histogram(&[(1.0, 3.0), (INF, 9.0)]);
        assert_eq!(now.since(&then), Some(histogram(&[(1.0, 0.0), (INF, 5.0)])));
        assert_eq!(then.since(&now), None, "a counter that fell began anew");
        let other = histogram(&[(2.0, 0.0), (INF, 0.0)]);
        assert_eq!(now.since(&other), None);
    }

    #[test]
    fn a_histogram_with_missing_buckets_or_decreasing_cumulative_counts_is_rejected() {
        for buckets in [
            &[][..],
            &[(1.0, 1.0)],
            &[(1.0, 2.0), (INF, 1.0)],
            &[(1.0, 1.0), (f64::NAN, 2.0)],
        ] {
            assert_eq!(Histogram::new(buckets.to_vec()), None, "{buckets:?}");
        }
    }

    proptest! {
        #[test]
        fn the_histogram_never_estimates_a_lower_value_for_a_higher_quantile(
            counts in proptest::collection::vec(0u32..9, 2..8),
            shares in (0.0..=1.0f64, 0.0..=1.0f64),
        ) {
            let mut all = 0.0;
            let mut buckets: Vec<(f64, f64)> = counts.iter().enumerate().map(|(at, count)| {
                all += f64::from(*count);
                (at as f64 + 1.0, all)
            }).collect();
            buckets.last_mut().unwrap().0 = INF;
            let found = histogram(&buckets);
            let place = |share| found.quantile(share).map(|quantile| match quantile {
                Quantile::About(value) => value,
                Quantile::MoreThan(bound) => bound + 1.0,
            });
            let low = shares.0.min(shares.1);
            let high = shares.0.max(shares.1);
            prop_assert!(place(low) <= place(high));
        }
    }
}
