//! The time axis of the charts, and the sizes that go with it.

use chronik_model::Micros;

/// Estimated width of a letter.
pub(super) const LETTER: f64 = 6.6;
/// The chart's inner left and right edge, in units of its `viewBox`.
pub(super) const LEFT: f64 = 92.0;
pub(super) const RIGHT: f64 = 988.0;

#[derive(Debug, Clone, Copy)]
pub(super) struct Axis {
    pub from: Micros,
    pub to: Micros,
}

impl Axis {
    /// The x position of a time; times outside the axis are drawn at its edge.
    pub(super) fn x(self, at: Micros) -> f64 {
        let from = self.from.0 as f64;
        let to = self.to.0 as f64;
        let share = (at.0 as f64 - from) / (to - from).max(1.0);
        LEFT + share.clamp(0.0, 1.0) * (RIGHT - LEFT)
    }

    /// The x position and label of about eight tick marks at round times.
    pub(super) fn ticks(self) -> Vec<(f64, String)> {
        let from = self.from.0 as f64;
        let to = self.to.0 as f64;
        let step = round_step((to - from) / 8.0);
        let first = (from / step).ceil() as u64;
        let last = (to / step).floor() as u64;
        let ticks = (first..=last).map(|number| {
            let micros = number as f64 * step;
            (self.x(Micros(micros as u64)), seconds(micros, step))
        });
        ticks.collect()
    }
}

fn seconds(micros: f64, step: f64) -> String {
    let digits = match step {
        step if step >= 1e6 => 0,
        step if step >= 1e5 => 1,
        _ => 2,
    };
    format!("{:.digits$} s", micros / 1e6)
}

/// The smallest number that is 1, 2 or 5 times a power of ten and not below `minimum`.
pub(super) fn round_step(minimum: f64) -> f64 {
    let power = 10_f64.powf(minimum.max(1e-9).log10().floor());
    let factors = [1.0, 2.0, 5.0, 10.0];
    factors
        .into_iter()
        .find(|factor| factor * power >= minimum * 0.999)
        .unwrap_or(10.0)
        * power
}

/// Formats a number for an SVG attribute. One decimal is precise enough for pixels.
pub(super) fn svg_number(value: f64) -> String {
    let text = format!("{value:.1}");
    text.strip_suffix(".0")
        .map_or(text.clone(), ToOwned::to_owned)
}

/// Shortens a name to fit `width` pixels. Keeps the end of the name, which says more than its beginning.
pub(super) fn shorten_to_fit(name: &str, width: f64) -> String {
    let letters = (width / LETTER) as usize;
    let all = name.chars().count();
    if all <= letters {
        return name.to_owned();
    }
    let end: String = name.chars().skip(all + 1 - letters).collect();
    format!("…{end}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_steps_are_round_numbers() {
        let steps = [0.9, 1.0, 1.1, 3.0, 70.0].map(round_step);
        for (step, wanted) in steps.into_iter().zip([1.0, 1.0, 2.0, 5.0, 100.0]) {
            assert!((step - wanted).abs() < 1e-9, "{step} for {wanted}");
        }
    }

    #[test]
    fn ticks_are_within_the_axis_and_labeled_in_seconds() {
        let axis = Axis {
            from: Micros(1_910_000),
            to: Micros(2_400_000),
        };
        let ticks = axis.ticks();
        assert!(ticks.iter().all(|(x, _)| (LEFT..=RIGHT).contains(x)));
        assert_eq!(ticks[0].1, "2.0 s");
    }
}
