//! What a plan measures: the goals that it pursues, and the load that it spreads.

use std::ops::Index;

/// The goals, from the highest to the lowest. Each is a sum that a plan lowers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalancingGoal {
    /// The pairs of a partition's replicas that share a rack.
    Racks,
    /// The bytes of room that brokers lack.
    FreeSpace,
    /// The pairs of a topic's replicas that share a broker.
    Replicas,
    /// The pairs of a topic's preferred leaders that share a broker.
    Leaders,
    /// The squares of the brokers' loads: first of what they store, and then of what they lead.
    Load,
}

/// What a change adds to the sum of each [`BalancingGoal`]. Costs compare in the order of their
/// fields, which is that of the goals.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct Cost {
    pub racks: f64,
    pub free_space: f64,
    pub replicas: f64,
    pub leaders: f64,
    pub load: f64,
}

impl Cost {
    /// The highest goal that the change touches, with what it adds to that goal's sum.
    pub fn deciding(self) -> Option<(BalancingGoal, f64)> {
        let by_goal = [
            (BalancingGoal::Racks, self.racks),
            (BalancingGoal::FreeSpace, self.free_space),
            (BalancingGoal::Replicas, self.replicas),
            (BalancingGoal::Leaders, self.leaders),
            (BalancingGoal::Load, self.load),
        ];
        by_goal.into_iter().find(|(_, amount)| *amount != 0.0)
    }
}

/// One field of a [`Weight`].
#[derive(Clone, Copy, Debug)]
pub enum WeightKind {
    Replicas,
    Bytes,
    Traffic,
    Leaders,
    LedTraffic,
}

impl WeightKind {
    /// What a broker carries as a replica.
    pub const STORED: &[WeightKind] =
        &[WeightKind::Replicas, WeightKind::Bytes, WeightKind::Traffic];
    /// What it carries as a leader.
    pub const LED: &[WeightKind] = &[WeightKind::Leaders, WeightKind::LedTraffic];
}

/// What a broker carries, or what a replica adds to that. Amounts are whole numbers, so that sums
/// do not depend on their order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Weight {
    /// A number of replicas.
    pub replicas: f64,
    /// Their size.
    pub bytes: f64,
    /// The bytes that they get in a second.
    pub traffic: f64,
    /// How many of them are preferred leaders.
    pub leaders: f64,
    /// The bytes that those get in a second.
    pub led_traffic: f64,
}

impl Weight {
    /// Adds `factor` times the `other` weight.
    pub fn add(&mut self, factor: f64, other: Weight) {
        self.replicas += factor * other.replicas;
        self.bytes += factor * other.bytes;
        self.traffic += factor * other.traffic;
        self.leaders += factor * other.leaders;
        self.led_traffic += factor * other.led_traffic;
    }
}

impl Index<WeightKind> for Weight {
    type Output = f64;

    fn index(&self, kind: WeightKind) -> &f64 {
        match kind {
            WeightKind::Replicas => &self.replicas,
            WeightKind::Bytes => &self.bytes,
            WeightKind::Traffic => &self.traffic,
            WeightKind::Leaders => &self.leaders,
            WeightKind::LedTraffic => &self.led_traffic,
        }
    }
}
