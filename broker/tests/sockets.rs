//! The options of a node's sockets. Each socket of Apache Kafka has `SO_KEEPALIVE`.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::Path;

use crate::common::cluster::Cluster;
use crate::common::eventually;

/// In `/proc/net/tcp`: the state of an established connection, and the timer of `SO_KEEPALIVE`.
const ESTABLISHED: &str = "01";
const KEEPALIVE: &str = "02:";

/// The inode of each TCP connection of a process, and whether it waits for a keepalive probe now.
fn connections(pid: u32) -> Vec<(String, bool)> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let files = BTreeSet::from_iter(files.filter_map(|it| fs::read_link(it.ok()?.path()).ok()));
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = table.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace()));
    let own = rows.filter(|row| files.contains(Path::new(&format!("socket:[{}]", row[9]))));
    let established = own.filter(|row| row[3] == ESTABLISHED);
    established.map(|row| (row[9].to_string(), row[5].starts_with(KEEPALIVE))).collect()
}

#[test]
#[ignore = "takes seconds"]
fn every_connection_of_a_cluster_is_kept_alive() {
    let cluster = Cluster::of_three();
    cluster.cli(1).out("topic create t --partitions 3 --replication-factor 3");
    cluster.cli(1).feed("produce t", b"replicated\n");
    for id in 1..=3 {
        let addresses = [cluster.address(id), cluster.http_address(id)];
        let _clients = addresses.map(|it| TcpStream::connect(it).unwrap());
        // While bytes are in flight, the kernel shows another timer.
        let mut kept_alive = BTreeSet::new();
        eventually("a keepalive timer on each connection", || {
            let found = connections(cluster.running[&id].id());
            kept_alive.extend(found.iter().filter(|it| it.1).map(|it| it.0.clone()));
            (found.len() > 4 && found.iter().all(|it| kept_alive.contains(&it.0))).then_some(())
        });
    }
}
