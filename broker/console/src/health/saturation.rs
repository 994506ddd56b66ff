//! Warns of a shard that has no time left while another one has room, and says what fills it.
//!
//! The shard's clock says that it is full. The cause is read from its counted work, which the node
//! divides among partitions, coordinators and connections.

use ringlog_metadata::placement::balance::{HALF_IDLE_PERCENT, SATURATED_PERCENT};
use ringlog_metrics::ShardSnapshot;
use ringlog_wire::api::describe_log_dirs::ShardLoad;

use super::BrokerSnapshot;

/// A partition or a connection fills a shard alone if it has this many percent of the work.
const ALONE_PERCENT: i64 = 75;
/// The coordinators are the cause from this many percent of the work on. That is less, because the
/// connections that bring their requests have a part of the work too.
const COORDINATORS_PERCENT: i64 = 50;

/// One warning for each saturated shard, if another shard is half idle.
pub(super) fn saturated_shards(broker: &BrokerSnapshot) -> Vec<String> {
    // A CPU limit stops all shards together, and has a warning of its own.
    if broker.status.cpu_limit.is_throttled {
        return Vec::new();
    }
    let loads = broker.snapshots.iter().map(|shard| &shard.load);
    let half_idle = loads.filter(|load| load.busy_percent < HALF_IDLE_PERCENT as i32);
    // Of the shards with room, the one with the most work shows best what a core can do.
    let Some(other) = half_idle.max_by_key(|load| load.work) else { return Vec::new() };
    let mut warnings = Vec::new();
    for shard in &broker.snapshots {
        let ShardLoad { shard: number, busy_percent, .. } = shard.load;
        if busy_percent >= SATURATED_PERCENT as i32 {
            warnings.push(format!(
                "Shard {number} is {busy_percent} % busy, while shard {} is {} % busy. {}",
                other.shard,
                other.busy_percent,
                cause(shard, other)
            ));
        }
    }
    warnings
}

/// What fills a saturated `shard`, and what to do. The `other` shard is half idle.
fn cause(shard: &ShardSnapshot, other: &ShardLoad) -> String {
    let ShardSnapshot { load, coordinators_load, .. } = shard;
    let percent = |work: i64| work * 100 / load.work.max(1);

    if percent(coordinators_load.work) >= COORDINATORS_PERCENT {
        return match &coordinators_load.busiest_group {
            Some(group) => format!(
                "Its coordinators fill it, and most offset commits come from the group {group}. \
                 Let that group commit less often."
            ),
            None => "Its coordinators fill it. Let groups commit less often, and make \
                     transactions larger."
                .into(),
        };
    }
    // This comes before the partitions, because the largest one is not what fills a slow core.
    if other.work >= load.work {
        return format!(
            "It gets less work done than shard {}, so its core is slow or shared, or the disk \
             blocks it. Look for other programs on that core, and for a CPU limit.",
            other.shard
        );
    }
    if let Some(partition) = load.partitions.first()
        && percent(partition.work) >= ALONE_PERCENT
    {
        let name = &partition.name;
        return format!(
            "The partition {name} alone fills it. Spread its records over more partitions."
        );
    }
    if percent(load.connection.work) >= ALONE_PERCENT {
        let client = &load.connection.name;
        return format!("One connection of {client} alone fills it. Use more clients.");
    }
    let mut parts =
        format!("Its connections have {} % of its work", percent(load.connections_work));
    for partition in &load.partitions {
        parts += &format!(", {} has {} %", partition.name, percent(partition.work));
    }
    format!(
        "{parts}. Connections never move. The broker moves partitions to other shards, unless \
         --shard-balancing is off."
    )
}

#[cfg(test)]
mod tests {
    use ringlog_metrics::snapshot::CoordinatorsLoad;
    use ringlog_wire::api::describe_log_dirs::NamedWork;

    use super::*;

    /// Shard 1 is saturated, with 100 units of work. The arguments are parts of that work, apart
    /// from the last one, which is all work of the half idle shard 0.
    fn broker(partition: i64, connection: i64, coordinators: i64, other: i64) -> BrokerSnapshot {
        let load = ShardLoad {
            shard: 1,
            busy_percent: 97,
            work: 100,
            connections_work: 100 - partition - coordinators,
            partitions: vec![NamedWork { name: "orders-3".into(), work: partition }],
            connection: NamedWork { name: "User:bob".into(), work: connection },
            ..ShardLoad::default()
        };
        let busiest_group = Some("billing".into());
        let coordinators_load = CoordinatorsLoad { work: coordinators, busiest_group };
        let other = ShardLoad { busy_percent: 30, work: other, ..ShardLoad::default() };
        let snapshots = vec![
            ShardSnapshot { load: other, ..ShardSnapshot::default() },
            ShardSnapshot { shard: 1, load, coordinators_load, ..ShardSnapshot::default() },
        ];
        BrokerSnapshot { shards: 2, snapshots, ..BrokerSnapshot::default() }
    }

    #[test]
    fn a_saturated_shard_is_a_warning_that_names_what_fills_it() {
        let cases = [
            (broker(80, 10, 0, 30), "The partition orders-3 alone fills it."),
            (broker(10, 80, 0, 30), "One connection of User:bob alone fills it."),
            (broker(40, 30, 0, 30), "Its connections have 60 % of its work, orders-3 has 40 %."),
            (broker(80, 10, 0, 150), "It gets less work done than shard 0, so its core is slow"),
            (broker(10, 20, 70, 150), "Its coordinators fill it, and most offset commits come"),
        ];
        for (broker, cause) in cases {
            let health = crate::health::health(&broker);
            let expected = format!("Shard 1 is 97 % busy, while shard 0 is 30 % busy. {cause}");
            assert!(health.is_good && health.line().contains(&expected), "{}", health.line());
        }
    }

    #[test]
    fn no_shard_is_blamed_while_a_cpu_limit_stops_all_of_them() {
        let mut broker = broker(80, 10, 0, 30);
        broker.status.cpu_limit.is_throttled = true;
        assert_eq!(saturated_shards(&broker), [""; 0]);
    }
}
