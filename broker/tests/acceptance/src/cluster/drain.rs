//! Empties a broker with `ringlog cluster decommission`, and fills it again with `balance`. Unless
//! all nodes are Ringlogs, the commands make the moves themselves
//! (`broker/docs/operating/balancing.md`).

use std::process::Command;
use std::time::{Duration, Instant};

use ringlog_testkit::process::{Signal, Subprocess};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};

use super::harness::{Cluster, Options, Partition, Topology, require, words};
use crate::promises::Promises;

fn is_moving(partition: &Partition) -> bool {
    partition.topic == "drained" && partition.replicas.len() > 2
}

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    topology: &Topology,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "start";
    let mut cluster = Cluster::start(workspace, topology, Options::default())?;
    cluster.create_topic("drained", "--replica-assignment 1:2,2:3,3:1,1:3,2:1,3:2")?;
    let bootstrap = cluster.bootstrap();
    let flags = words("--topic drained --message-bytes 1000 --messages 20000");
    process::output_of(&mut cluster.loadgen.command("produce", &bootstrap, &flags))?;
    let program = workspace.binaries().join("ringlog");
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

    promises.part = "interrupted command";
    // A throttle lets the first records through, so the replicas have to be larger.
    let flags = words("--topic drained --message-bytes 1000 --messages 120000");
    process::output_of(&mut cluster.loadgen.command("produce", &bootstrap, &flags))?;
    let folder = TemporaryFolder::new(workspace.work(), "drain")?;
    for signal in [Signal::TERM, Signal::HUP] {
        // At one byte a second, the moves cannot end.
        let line =
            format!("cluster decommission 3 --throttle 1 --yes --bootstrap-server {bootstrap}");
        let log = folder.write("command.log", "");
        let mut command = Subprocess::spawn(
            "the command",
            Command::new(&program).args(words(&line)),
            &log,
            &log,
        )?;
        command.wait_for(Duration::from_millis(100), || {
            require(cluster.partitions_at(2)?.iter().any(is_moving), "no move runs")
        })?;
        command.signal(signal)?;
        require(!command.await_exit(Duration::from_secs(120))?.success(), "it claims success")?;
        if command.log_text().contains("The controller goes on") {
            ringlog("cluster cancel")?;
        }
        cluster.await_partitions("no move runs", |all| !all.iter().any(is_moving))?;
        for scope in ["--topic drained", "--broker 1", "--broker 2", "--broker 3"] {
            cluster.wait_until("the throttle is gone", |_| {
                let settings = ringlog(&format!("settings list {scope}"))?;
                require(!settings.contains("throttled"), settings)
            })?;
        }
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
