//! The keys of messages: how many there are, and how often each is drawn.
//!
//! A key is a number, and belongs to the partition whose position is that number's remainder. It
//! is written in decimal with a fixed width, so that it can be overwritten in a prepared batch.

use std::str::FromStr;

use anyhow::{anyhow, bail};
use fastrand::Rng;

/// The maximum number of keys. An `f64` represents all integers up to 2^53 exactly.
pub const KEYS_MAX: u64 = 1 << 53;
/// The default Zipf exponent, which is YCSB's constant.
pub const EXPONENT_DEFAULT: f64 = 0.99;

/// `--keys`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum KeyDistribution {
    /// Messages have no key.
    #[default]
    None,
    /// This many keys, all equally likely.
    Uniform(u64),
    /// This many keys, which are used in turn.
    Cycle(u64),
    /// A key count and an exponent. Key `k`, from 1, is drawn in proportion to `1 / k^exponent`.
    Zipf(u64, f64),
}

impl FromStr for KeyDistribution {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<KeyDistribution> {
        let wrong =
            || anyhow!("expected none, uniform:COUNT, cycle:COUNT or zipf:COUNT[:EXPONENT]");
        let count = |digits: &str| match digits.parse() {
            Ok(count) if (1..=KEYS_MAX).contains(&count) => Ok(count),
            _ => Err(wrong()),
        };
        match text.split_once(':') {
            None if text == "none" => Ok(KeyDistribution::None),
            Some(("uniform", digits)) => Ok(KeyDistribution::Uniform(count(digits)?)),
            Some(("cycle", digits)) => Ok(KeyDistribution::Cycle(count(digits)?)),
            Some(("zipf", rest)) => {
                let (digits, exponent) = match rest.split_once(':') {
                    Some((digits, exponent)) => (digits, exponent.parse().map_err(|_| wrong())?),
                    None => (rest, EXPONENT_DEFAULT),
                };
                if !(exponent > 0.0 && exponent <= 10.0) {
                    bail!("zipf: expected an exponent above 0, at most 10: {text:?}");
                }
                Ok(KeyDistribution::Zipf(count(digits)?, exponent))
            }
            _ => Err(wrong()),
        }
    }
}

/// Draws keys.
#[derive(Clone, Debug)]
pub struct KeySampler {
    keys: KeyDistribution,
    /// How many different keys there are.
    pub count: u64,
    zipf: Zipf,
    last: u64,
}

impl KeySampler {
    /// Creates a sampler for the distribution `keys`, unless messages have no keys.
    pub fn new(keys: KeyDistribution) -> Option<KeySampler> {
        let (count, exponent) = match keys {
            KeyDistribution::None => return None,
            KeyDistribution::Uniform(count) | KeyDistribution::Cycle(count) => (count, 1.0),
            KeyDistribution::Zipf(count, exponent) => (count, exponent),
        };
        Some(KeySampler { keys, count, zipf: Zipf::new(count, exponent), last: 0 })
    }

    /// The next key, from 0 to below the count.
    pub fn draw(&mut self, random: &mut Rng) -> u64 {
        self.last = match self.keys {
            KeyDistribution::Zipf(..) => self.zipf.draw(random) - 1,
            KeyDistribution::Cycle(_) => (self.last + 1) % self.count,
            KeyDistribution::Uniform(_) | KeyDistribution::None => random.u64(..self.count),
        };
        self.last
    }

    /// The next key that belongs to the partition at `position` among `partitions`.
    pub fn draw_for(&mut self, random: &mut Rng, position: u64, partitions: u64) -> u64 {
        let key = self.draw(random) / partitions * partitions + position;
        if key < self.count { key } else { position }
    }
}

/// Zipf's law by rejection and inversion (Hörmann and Derflinger 1996): the same cost for any
/// number of keys, and no table.
#[derive(Clone, Debug)]
struct Zipf {
    count: f64,
    exponent: f64,
    low: f64,
    high: f64,
    shortcut: f64,
}

impl Zipf {
    fn new(count: u64, exponent: f64) -> Zipf {
        let mut zipf = Zipf { count: count as f64, exponent, low: 0.0, high: 0.0, shortcut: 0.0 };
        zipf.low = zipf.integral(1.5) - 1.0;
        zipf.high = zipf.integral(zipf.count + 0.5);
        zipf.shortcut = 2.0 - zipf.inverse(zipf.integral(2.5) - zipf.weight(2.0));
        zipf
    }

    /// 1 to the count.
    fn draw(&self, random: &mut Rng) -> u64 {
        loop {
            let area = self.high + random.f64() * (self.low - self.high);
            let x = self.inverse(area);
            let k = (x + 0.5).floor().clamp(1.0, self.count);
            if k - x <= self.shortcut || area >= self.integral(k + 0.5) - self.weight(k) {
                return k as u64;
            }
        }
    }

    fn weight(&self, x: f64) -> f64 {
        (-self.exponent * x.ln()).exp()
    }

    /// The integral of the weight from 1 to `x`.
    fn integral(&self, x: f64) -> f64 {
        let log = x.ln();
        let power = (1.0 - self.exponent) * log;
        if power.abs() > 1e-8 { power.exp_m1() / power * log } else { log * (1.0 + power / 2.0) }
    }

    fn inverse(&self, area: f64) -> f64 {
        let power = (area * (1.0 - self.exponent)).max(-1.0);
        let log = if power.abs() > 1e-8 {
            power.ln_1p() / power * area
        } else {
            area * (1.0 - power / 2.0)
        };
        log.exp()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read() {
        for (text, keys) in [
            ("none", KeyDistribution::None),
            ("uniform:1000", KeyDistribution::Uniform(1000)),
            ("zipf:50:1.2", KeyDistribution::Zipf(50, 1.2)),
        ] {
            assert_eq!(text.parse::<KeyDistribution>().unwrap(), keys);
        }
        assert_eq!(
            "zipf:50".parse::<KeyDistribution>().unwrap(),
            KeyDistribution::Zipf(50, EXPONENT_DEFAULT)
        );
        for text in ["", "uniform", "uniform:0", "zipf:5:0", "zipf:5:x", "zipf:5:NaN", "even:4"] {
            assert!(text.parse::<KeyDistribution>().is_err(), "{text}");
        }
    }

    #[test]
    fn all_keys_are_drawn_and_each_has_one_partition() {
        let mut seen = std::collections::BTreeMap::new();
        let mut sampler = KeySampler::new(KeyDistribution::Uniform(101)).unwrap();
        let mut random = Rng::with_seed(1);
        for _ in 0..101_000 {
            *seen.entry(sampler.draw(&mut random)).or_insert(0) += 1;
            let key = sampler.draw_for(&mut random, 5, 7);
            assert!(key < 101 && key % 7 == 5, "{key}");
        }
        assert_eq!(seen.len(), 101);
        assert!(seen.values().all(|count| (800..1200).contains(count)), "{seen:?}");
    }

    #[test]
    fn zipf_is_zipf() {
        const DRAWS: usize = 200_000;
        for (count, exponent) in [(1000, 0.5), (1000, 0.99), (1000, 1.0), (1000, 2.0), (2, 1.0)] {
            let zipf = Zipf::new(count, exponent);
            let mut random = Rng::with_seed(1);
            let mut seen = vec![0_usize; count as usize];
            for _ in 0..DRAWS {
                seen[zipf.draw(&mut random) as usize - 1] += 1;
            }
            let sum: f64 = (1..=count).map(|k| (k as f64).powf(-exponent)).sum();
            for k in [1_usize, 2, 5, 100] {
                let Some(&found) = seen.get(k - 1) else { continue };
                let expected = (k as f64).powf(-exponent) / sum * DRAWS as f64;
                let tolerance = 5.0 * expected.sqrt();
                assert!(
                    (found as f64 - expected).abs() < tolerance,
                    "zipf:{count},{exponent} key {k}: {found} of {expected}"
                );
            }
        }
        // A count that no table would hold.
        let zipf = Zipf::new(KEYS_MAX, 0.99);
        let mut random = Rng::with_seed(1);
        assert!((0..1000).all(|_| (1..=KEYS_MAX).contains(&zipf.draw(&mut random))));
    }
}
