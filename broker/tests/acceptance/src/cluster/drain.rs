//! Empties a broker with `ringlog cluster decommission`, and fills it again with `balance`. Unless
//! all nodes are Ringlogs, the commands make the moves themselves (`broker/docs/balancing.md`).

use std::process::Command;
use std::time::Instant;

use ringlog_testkit::place::Place;
use ringlog_testkit::{Failure, process};

use super::harness::{Cluster, Options, Topology, require, words};
use crate::promises::Promises;

/// Runs the experiment.
pub fn run(place: &Place, topology: &Topology, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "start";
    let mut cluster = Cluster::start(place, topology, Options::default())?;
    cluster.create_topic("drained", "--replica-assignment 1:2,2:3,3:1,1:3,2:1,3:2")?;
    let bootstrap = cluster.bootstrap();
    let flags = words("--topic drained --message-bytes 1000 --messages 20000");
    process::output_of(&mut cluster.loadgen.command("produce", &bootstrap, &flags))?;
    let program = place.binaries().join("ringlog");
    let ringlog = |line: &str| {
        process::output_of(
            Command::new(&program).args(words(line)).args(["--bootstrap-server", &bootstrap]),
        )
    };

    for (task, replicas) in [("decommission 3", 0), ("balance", 4)] {
        promises.part = task;
        let began = Instant::now();
        ringlog(&format!("cluster {task} --throttle 2M --yes"))?;
        promises.note("the command took", format!("{:.1?}", began.elapsed()));
        cluster.await_partitions("broker 3 has its share", |all| {
            let own = all.iter().filter(|it| it.topic == "drained" && it.replicas.contains(&3));
            let led = own.clone().filter(|it| it.leader == Some(3));
            own.count() == replicas && led.count() == replicas / 2
        })?;
        let status = ringlog("cluster status --wait")?;
        require(!status.contains("throttle") && !status.contains("plan"), status)?;
    }

    promises.part = "forgotten throttle";
    ringlog("settings set --broker 1 follower.replication.throttled.rate=1")?;
    for is_set in [true, false] {
        cluster.wait_until("the status tells whether a throttle is set", |_| {
            let status = ringlog("cluster status")?;
            require(status.contains("throttle") == is_set, status)
        })?;
        ringlog("cluster cancel")?;
    }
    Ok(())
}
