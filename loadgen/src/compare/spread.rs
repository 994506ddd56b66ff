//! The spread of a figure between rounds, and what it allows to say about the ratio of two figures.

use statrs::distribution::{ContinuousCDF, StudentsT};
use statrs::statistics::Statistics;

/// The share of the intervals that contain the true ratio. A comparison judges up to 9 figures, so
/// chance makes one of them worse in less than 5 % of the comparisons.
const CONFIDENCE: f64 = 0.99;
/// A smaller factor is never called a difference, however steady the rounds are.
pub const DIFFERENCE_MIN: f64 = 1.03;
/// Fewer rounds say too little about their spread.
pub const ROUNDS_MIN: usize = 3;
/// The intervals of so many rounds are half as wide as those of [`ROUNDS_MIN`].
pub const ROUNDS_DEFAULT: u16 = 5;

/// The values of one figure in all rounds, in ascending order. There is at least one.
pub struct MetricSamples(Vec<f64>);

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

    /// Noise scales with the value, so all statistics use logarithms.
    fn logarithms(&self) -> impl Iterator<Item = f64> {
        self.0.iter().map(|it| it.max(1e-9).ln())
    }

    /// The ratio of the geometric mean of these rounds to that of `base`.
    pub fn ratio_to(&self, base: &MetricSamples) -> f64 {
        (self.logarithms().mean() - base.logarithms().mean()).exp()
    }

    /// Welch's interval for [`MetricSamples::ratio_to`], or `None` with too few rounds. An outlier
    /// widens it, so that it leads to no verdict instead of a wrong one.
    pub fn interval_to(&self, base: &MetricSamples) -> Option<RatioInterval> {
        if self.rounds().min(base.rounds()) < ROUNDS_MIN {
            return None;
        }
        let variance_of_mean = |it: &Self| it.logarithms().variance() / it.rounds() as f64;
        let variance = variance_of_mean(self) + variance_of_mean(base);
        let term = |it: &Self| variance_of_mean(it).powi(2) / (it.rounds() - 1) as f64;
        let freedom = variance.powi(2) / (term(self) + term(base));
        // Rounds without any spread have no degrees of freedom, and need none.
        let quantile = |it: StudentsT| it.inverse_cdf(f64::midpoint(1.0, CONFIDENCE));
        let factor =
            (StudentsT::new(0.0, 1.0, freedom).map_or(0.0, quantile) * variance.sqrt()).exp();
        let ratio = self.ratio_to(base);
        Some(RatioInterval { low: ratio / factor, high: ratio * factor })
    }
}

/// The range in which the true ratio of two figures lies.
#[derive(Clone, Copy, Debug)]
pub struct RatioInterval {
    pub low: f64,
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
        let ratio = (self.low * self.high).sqrt();
        if self.low > 1.0 && ratio > DIFFERENCE_MIN {
            RatioFinding::Higher
        } else if self.high < 1.0 && ratio < 1.0 / DIFFERENCE_MIN {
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

    fn judge(base: &[f64], own: &[f64]) -> Option<RatioFinding> {
        let [base, own] = [base, own].map(|it| MetricSamples::of(it.iter().copied()).unwrap());
        own.interval_to(&base).map(|it| it.finding(LEVEL_MAX))
    }

    #[test]
    fn only_a_narrow_interval_is_level() {
        assert_eq!(judge(&[311.0, 337.0, 3009.0], &[2008.0, 2010.0, 2013.0]), Some(Undecided));
        assert_eq!(judge(&[60.0, 110.0, 250.0], &[130.0, 280.0, 330.0]), Some(Undecided));
        assert_eq!(judge(&[98.0, 100.0, 103.0], &[99.0, 101.0, 102.0]), Some(Level));
        assert_eq!(judge(&[100.0; 3], &[102.0; 3]), Some(Level));
        assert_eq!(judge(&[100.0; 3], &[90.0; 3]), Some(Lower));
        assert_eq!(judge(&[100.0; 2], &[900.0; 5]), None);
    }

    /// The share of 1,000 comparisons with the `wanted` finding, if the true ratio is `factor`. The
    /// rounds have this relative `noise`, and the share `outliers` is 2 to 10 times as high.
    fn share(rounds: usize, noise: f64, outliers: f64, factor: f64, wanted: RatioFinding) -> f64 {
        let mut random = fastrand::Rng::with_seed(1);
        let mut value = |factor: f64| {
            let normal = (0..12).map(|_| random.f64()).sum::<f64>() - 6.0;
            let outlier = if random.f64() < outliers { 2.0 + 8.0 * random.f64() } else { 1.0 };
            factor * outlier * (noise * normal).exp()
        };
        let found = (0..1000).filter(|_| {
            let [base, own] =
                [1.0, factor].map(|it| Vec::from_iter((0..rounds).map(|_| value(it))));
            judge(&base, &own) == Some(wanted)
        });
        found.count() as f64 / 1000.0
    }

    #[test]
    fn noise_and_outliers_rarely_cause_a_wrong_verdict() {
        for rounds in [ROUNDS_MIN, ROUNDS_DEFAULT.into(), 10] {
            for (noise, outliers) in [(0.03, 0.0), (0.1, 0.1), (0.3, 0.0), (0.05, 0.3)] {
                let false_worse = share(rounds, noise, outliers, 1.0, Higher);
                let false_level = share(rounds, noise, outliers, LEVEL_MAX, Level);
                let case = format!("{rounds} rounds, noise {noise}, outliers {outliers}");
                assert!(false_worse < 0.025, "{case}: {false_worse} are worse");
                assert!(false_level < 0.025, "{case}: {false_level} are level");
            }
        }
    }

    #[test]
    fn the_default_rounds_decide_on_a_quiet_machine() {
        assert!(share(ROUNDS_DEFAULT.into(), 0.15, 0.0, 2.0, Higher) > 0.95);
        assert!(share(ROUNDS_DEFAULT.into(), 0.05, 0.0, 1.0, Level) > 0.9);
    }
}
