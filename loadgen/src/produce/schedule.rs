//! The times at which the events of one producer are due.
//!
//! Invariant: the times never depend on the broker, and a run has exactly as many events as its
//! rate and its length say.

use fastrand::Rng;

use crate::measure::meter::Nanos;

/// A series of times, in nanoseconds since the start of the run.
pub struct ArrivalSchedule {
    /// The time of the next event.
    next: f64,
    spacing: ArrivalSpacing,
}

enum ArrivalSpacing {
    Even {
        interval: f64,
    },
    /// After the next event, `left` more are due before `end`.
    Random {
        left: u64,
        end: f64,
        random: Rng,
    },
}

impl ArrivalSchedule {
    /// An event at the time `first`, and then one in each `interval`.
    pub fn even(first: f64, interval: f64) -> ArrivalSchedule {
        ArrivalSchedule { next: first, spacing: ArrivalSpacing::Even { interval } }
    }

    /// So many `events` at independent random times before `end`. This is a Poisson process whose
    /// total is known.
    pub fn random(events: u64, end: f64, random: Rng) -> ArrivalSchedule {
        let spacing = ArrivalSpacing::Random { left: events, end, random };
        let mut schedule = ArrivalSchedule { next: 0.0, spacing };
        schedule.advance();
        schedule
    }

    /// When the next event is due.
    pub fn due(&self) -> Nanos {
        self.next as Nanos
    }

    /// Moves on to the following event.
    pub fn advance(&mut self) {
        match &mut self.spacing {
            ArrivalSpacing::Even { interval } => self.next += *interval,
            ArrivalSpacing::Random { left: 0, .. } => {}
            ArrivalSpacing::Random { left, end, random } => {
                // This is the distribution of the least of `left` uniform numbers.
                let earliest = -((1.0 - random.f64()).ln() / *left as f64).exp_m1();
                self.next += (*end - self.next) * earliest;
                *left -= 1;
            }
        }
    }

    /// The mean time between the coming events.
    fn interval(&self) -> f64 {
        match self.spacing {
            ArrivalSpacing::Even { interval } => interval,
            ArrivalSpacing::Random { left, end, .. } => (end - self.next) / (left + 1) as f64,
        }
    }

    /// When the event is expected that comes so many `events` after the next.
    pub fn expected_time(&self, events: u64) -> Nanos {
        (self.next + events as f64 * self.interval()) as Nanos
    }

    /// How many of the coming events are expected before `time`, if the series does not end.
    pub fn expected_before(&self, time: Nanos) -> u64 {
        ((time as f64 - self.next) / self.interval()).ceil() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_events_have_exponential_gaps_and_fill_their_time() {
        let mut schedule = ArrivalSchedule::random(100_000, 1e9, Rng::with_seed(1));
        let mut times = Vec::new();
        for _ in 0..100_000 {
            times.push(schedule.due());
            schedule.advance();
        }
        assert!((999_000_000..1_000_000_000).contains(&times[99_999]));
        assert!((495_000_000..505_000_000).contains(&times[50_000]));
        for multiple in [0.1_f64, 1.0, 3.0] {
            let longer = times.windows(2).filter(|it| (it[1] - it[0]) as f64 > multiple * 1e4);
            let share = longer.count() as f64 / 1e5;
            assert!((share - (-multiple).exp()).abs() < 0.005, "{share} exceed {multiple} means");
        }
    }
}
