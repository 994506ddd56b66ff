//! The spread of a figure between rounds, and whether a difference is larger than that.

/// The values of Student's t that chance exceeds once in 100 cases, for 3, 4, 5, 6 and 7 rounds.
const T_LIMITS: [f64; 5] = [4.60, 3.71, 3.36, 3.17, 3.05];
/// A smaller relative difference is never reported, however steady the rounds are.
pub const DIFFERENCE_MIN: f64 = 0.03;
/// If the ranges are further apart than this factor, more rounds are worth their time.
const GAP_MIN: f64 = 1.25;
/// Fewer rounds say too little about their spread.
pub const ROUNDS_MIN: usize = 3;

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

    /// The mean of the logarithms, and the variance of that mean. Noise scales with the value.
    fn logarithms(&self) -> (f64, f64) {
        let logarithms = self.0.iter().map(|it| it.max(1e-9).ln());
        let count = self.rounds() as f64;
        let mean = logarithms.clone().sum::<f64>() / count;
        (mean, logarithms.map(|it| (it - mean).powi(2)).sum::<f64>() / (count - 1.0) / count)
    }

    /// Whether a clear gap lies between the two ranges.
    pub fn is_apart_from(&self, other: &MetricSamples) -> bool {
        self.low().max(other.low()) > GAP_MIN * self.high().min(other.high())
    }

    /// Whether the two differ by more than their spread, or `None` with too few rounds. Separate
    /// ranges are not enough: with 3 rounds, chance gives those in one of ten cases.
    pub fn differs_from(&self, other: &MetricSamples) -> Option<bool> {
        let extra_rounds = self.rounds().min(other.rounds()).checked_sub(ROUNDS_MIN)?;
        let limit = T_LIMITS[extra_rounds.min(T_LIMITS.len() - 1)];
        let (mean, variance) = self.logarithms();
        let (other_mean, other_variance) = other.logarithms();
        let noise = limit * (variance + other_variance).sqrt();
        Some((mean - other_mean).abs() > noise.max(DIFFERENCE_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_is_rarely_a_difference_and_a_doubling_nearly_always() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut draw = |rounds, factor: f64| {
            let value = |_| factor * (0.7 + 0.2 * (random.f64() + random.f64() + random.f64()));
            MetricSamples::of((0..rounds).map(value)).unwrap()
        };
        assert_eq!(draw(2, 1.0).differs_from(&draw(5, 9.0)), None);
        for rounds in [3, 5, 20] {
            let [same, doubled] = [1.0, 2.0].map(|factor| {
                let differs =
                    |_: &_| draw(rounds, 1.0).differs_from(&draw(rounds, factor)).unwrap();
                (0..2000).filter(differs).count()
            });
            assert!(same < 35 && doubled > 1900, "{rounds} rounds: {same} and {doubled} of 2000");
        }
    }
}
