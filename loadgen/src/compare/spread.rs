//! The spread of a figure between rounds, and what it allows to say about the ratio of two figures.
//!
//! The interval of a ratio is that of the rank test of Mann and Whitney. It takes the ratios of all
//! pairs of one round from each side, and drops as many of the lowest and the highest as chance
//! could explain. That assumes nothing about the noise, and the size of an outlier does not count.

/// A smaller factor is never called a difference, however steady the rounds are.
pub const DIFFERENCE_MIN: f64 = 1.03;
/// With fewer rounds, chance too often makes all rounds of one side worse than those of the other.
/// With so many, it does that once in 252 comparisons.
pub const ROUNDS_MIN: usize = 5;
/// By default, a comparison adds rounds until it has taken this many times as long as
/// [`ROUNDS_MIN`] rounds. That finds twice the p99 even if every fifth round is an outlier.
pub const TIME_FACTOR_MAX: u32 = 6;

/// How sure an interval is, for the reader of a report. A test checks it on generated rounds.
pub const CERTAINTY: &str = "An interval contains the true ratio in at least 19 of 20 comparisons.";

/// The standard deviations by which the ranks of [`ROUNDS_MIN`] rounds must differ from chance.
const DEVIATIONS_MIN: f64 = 2.5;
/// A comparison looks at the ranks after each further round, and each look could be wrong. So the
/// limit grows by this much with the logarithm of the rounds. All looks together then err in each
/// direction in about 1 % of the comparisons.
const DEVIATIONS_GROWTH: f64 = 0.3;

/// The values of one figure in all rounds, in ascending order. There is at least one.
pub struct MetricSamples(Vec<f64>);

fn ratio(value: f64, base: f64) -> f64 {
    // A figure may be 0.
    value.max(1e-9) / base.max(1e-9)
}

/// How many of the lowest and of the highest ratios an interval drops, for so many rounds.
fn dropped_ratios(own_rounds: usize, base_rounds: usize) -> usize {
    let pairs = (own_rounds * base_rounds) as f64;
    let deviation = (pairs * (own_rounds + base_rounds + 1) as f64 / 12.0).sqrt();
    let looks = own_rounds.min(base_rounds) as f64 / ROUNDS_MIN as f64;
    let deviations = DEVIATIONS_MIN + DEVIATIONS_GROWTH * looks.ln();
    // The half corrects for the use of the normal distribution for a count.
    (pairs / 2.0 - 0.5 - deviations * deviation).max(0.0) as usize
}

impl MetricSamples {
    pub fn of(values: impl Iterator<Item = f64>) -> Option<MetricSamples> {
        let mut values: Vec<f64> = values.filter(|value| value.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        (!values.is_empty()).then_some(MetricSamples(values))
    }

    pub fn rounds(&self) -> usize {
        self.0.len()
    }

    pub fn low(&self) -> f64 {
        self.0[0]
    }

    pub fn high(&self) -> f64 {
        self.0[self.rounds() - 1]
    }

    pub fn median(&self) -> f64 {
        f64::midpoint(self.0[(self.rounds() - 1) / 2], self.0[self.rounds() / 2])
    }

    /// The ratio of the median of these rounds to that of `base`.
    pub fn ratio_to(&self, base: &MetricSamples) -> f64 {
        ratio(self.median(), base.median())
    }

    /// The highest ratio to `base` that does not rest on the most extreme round of one side.
    fn highest_without_outlier(&self, base: &MetricSamples) -> f64 {
        let second_highest = self.0[self.rounds() - 2];
        ratio(second_highest, base.low()).min(ratio(self.high(), base.0[1]))
    }

    /// Where the true value of [`MetricSamples::ratio_to`] lies, or `None` with too few rounds.
    pub fn interval_to(&self, base: &MetricSamples) -> Option<RatioInterval> {
        if self.rounds().min(base.rounds()) < ROUNDS_MIN {
            return None;
        }
        let mut ratios = Vec::new();
        for value in &self.0 {
            ratios.extend(base.0.iter().map(|base| ratio(*value, *base)));
        }
        ratios.sort_by(f64::total_cmp);
        let dropped = dropped_ratios(self.rounds(), base.rounds());
        let mut low = ratios[dropped];
        let mut high = ratios[ratios.len() - 1 - dropped];
        // With few rounds, too few ratios are dropped to get rid of an outlier. Once one bound has
        // excluded 1, the other only tells how large the difference is, and can do without it.
        if low > DIFFERENCE_MIN {
            high = high.min(self.highest_without_outlier(base));
        } else if high < 1.0 / DIFFERENCE_MIN {
            low = low.max(1.0 / base.highest_without_outlier(self));
        }
        let ratio = self.ratio_to(base);
        Some(RatioInterval { low: low.min(ratio), ratio, high: high.max(ratio) })
    }
}

/// The ratio of two figures, and the range in which the true ratio lies.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RatioInterval {
    pub low: f64,
    pub ratio: f64,
    pub high: f64,
}

/// What a [`RatioInterval`] shows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RatioFinding {
    Higher,
    Lower,
    /// The interval is narrow, and contains no large difference.
    Level,
    /// The interval allows both no difference and a large one.
    Undecided,
}

impl RatioInterval {
    /// `level_max` is the largest factor, in either direction, that a level figure may have.
    pub fn finding(self, level_max: f64) -> RatioFinding {
        if self.low > 1.0 && self.ratio > DIFFERENCE_MIN {
            RatioFinding::Higher
        } else if self.high < 1.0 && self.ratio < 1.0 / DIFFERENCE_MIN {
            RatioFinding::Lower
        } else if self.high <= level_max && self.low >= 1.0 / level_max {
            RatioFinding::Level
        } else {
            RatioFinding::Undecided
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RatioFinding::{Higher, Level, Lower, Undecided};
    use super::*;

    const LEVEL_MAX: f64 = 1.25;

    fn interval(base: &[f64], own: &[f64]) -> Option<RatioInterval> {
        let [base, own] = [base, own].map(|side| MetricSamples::of(side.iter().copied()).unwrap());
        own.interval_to(&base)
    }

    fn judge(base: &[f64], own: &[f64]) -> Option<RatioFinding> {
        interval(base, own).map(|interval| interval.finding(LEVEL_MAX))
    }

    #[test]
    fn a_verdict_needs_rounds_that_do_not_overlap_or_are_all_close() {
        let steady = [98.0, 99.0, 100.0, 101.0, 103.0];
        let scattered = [10.0, 20.0, 40.0, 80.0, 97.0];
        assert_eq!(judge(&scattered, &steady), Some(Higher));
        assert_eq!(judge(&steady, &scattered), Some(Lower));
        assert_eq!(judge(&steady, &[60.0, 130.0, 250.0, 280.0, 330.0]), Some(Undecided));
        assert_eq!(judge(&steady, &[99.0, 100.0, 101.0, 102.0, 900.0]), Some(Undecided));
        assert_eq!(judge(&steady, &[99.0, 100.0, 101.0, 102.0, 104.0]), Some(Level));
        assert_eq!(judge(&[100.0; 5], &[102.0; 5]), Some(Level));
        assert_eq!(judge(&[100.0; 4], &[900.0; 9]), None);
    }

    #[test]
    fn an_outlier_does_not_widen_the_interval_of_a_difference() {
        let exactly = |ratio| Some(RatioInterval { low: ratio, ratio, high: ratio });
        let slower = [400.0, 400.0, 400.0, 400.0, 2500.0];
        assert_eq!(interval(&[200.0; 5], &slower), exactly(2.0));
        assert_eq!(interval(&slower, &[200.0; 5]), exactly(0.5));
        assert_eq!(interval(&[20.0, 200.0, 200.0, 200.0, 200.0], &[400.0; 5]), exactly(2.0));
    }

    /// The share of 1,000 comparisons that end with the `wanted` finding.
    fn share(noise: f64, outliers: f64, factor: f64, wanted: RatioFinding) -> f64 {
        share_of(noise, outliers, factor, |interval| interval.finding(LEVEL_MAX) == wanted)
    }

    /// The share of 1,000 comparisons whose last interval `counts`, if the true ratio is `factor`.
    /// Each adds rounds as the default does. The rounds have this relative `noise`, and the share
    /// `outliers` of them is 10 times as high.
    fn share_of(
        noise: f64,
        outliers: f64,
        factor: f64,
        counts: impl Fn(RatioInterval) -> bool,
    ) -> f64 {
        let mut random = fastrand::Rng::with_seed(1);
        let mut value = |factor: f64| {
            let normal = (0..12).map(|_| random.f64()).sum::<f64>() - 6.0;
            let outlier = if random.f64() < outliers { 10.0 } else { 1.0 };
            factor * outlier * (noise * normal).exp()
        };
        let mut found = 0;
        for _ in 0..1000 {
            let (mut base, mut own) = (Vec::new(), Vec::new());
            while matches!(judge_so_far(&base, &own), None | Some(Undecided))
                && own.len() < ROUNDS_MIN * TIME_FACTOR_MAX as usize
            {
                base.push(value(1.0));
                own.push(value(factor));
            }
            found += u32::from(interval(&base, &own).is_some_and(&counts));
        }
        println!("noise {noise}, outliers {outliers}, factor {factor}: {found}");
        f64::from(found) / 1000.0
    }

    fn judge_so_far(base: &[f64], own: &[f64]) -> Option<RatioFinding> {
        if own.is_empty() { None } else { judge(base, own) }
    }

    #[test]
    #[ignore = "takes seconds"]
    fn noise_and_outliers_rarely_cause_a_wrong_verdict() {
        for (noise, outliers) in [(0.03, 0.0), (0.1, 0.1), (0.3, 0.0), (0.05, 0.2), (0.15, 0.3)] {
            assert!(share(noise, outliers, 1.0, Higher) < 0.03);
            assert!(share(noise, outliers, LEVEL_MAX, Level) < 0.03);
        }
    }

    #[test]
    #[ignore = "takes seconds"]
    fn an_interval_is_as_sure_as_the_report_says() {
        for (noise, outliers) in [(0.03, 0.0), (0.3, 0.0), (0.15, 0.2)] {
            for factor in [1.0, 1.1, 1.5, 2.0, 10.0] {
                let is_right = |it: RatioInterval| (it.low..=it.high).contains(&factor);
                assert!(share_of(noise, outliers, factor, is_right) >= 0.95);
            }
        }
    }

    #[test]
    fn twice_the_p99_is_found_although_every_fifth_round_is_an_outlier() {
        for (noise, outliers) in [(0.15, 0.0), (0.05, 0.2), (0.15, 0.2)] {
            assert!(share(noise, outliers, 2.0, Higher) > 0.95);
        }
        assert!(share(0.05, 0.2, 1.0, Level) > 0.9);
    }
}
