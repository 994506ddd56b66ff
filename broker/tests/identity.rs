//! Directories that have lost their `meta.properties`.
//!
//! Kafka 4.4 refuses to start if any log directory lacks the file, or has an empty one. Its images
//! format the directory again, which gives it a new id. Kafka then starts if its voters are static,
//! but a partition whose only replica is in that directory has no leader. With dynamic voters, the
//! only controller never leads again.

use std::fs;
use std::path::{Path, PathBuf};

use crate::common::cli::{Cli, clean_command, printed};
use crate::common::cluster::Cluster;
use crate::common::process::{Launch, Process, Signal};
use crate::common::{Dir, wait_until};

const META: &str = "meta.properties";
const COPY: &str = "ringlog.identity";
const RECORDS: &str = "0\n1\n2\n";

fn launch(dirs: &[PathBuf]) -> Launch {
    let paths = Vec::from_iter(dirs.iter().map(|dir| dir.display().to_string()));
    let data = Some(paths.join(",").into());
    Launch { flags: "--shards 1 --memory 64M", data, ..Launch::default() }
}

/// Creates the topic `name`, with one record in each of its three partitions.
fn fill(cli: &Cli, name: &str, replicas: u16) {
    cli.out(&format!("topic create {name} --partitions 3 --replication-factor {replicas}"));
    for index in 0..3 {
        cli.feed(&format!("produce {name} --partition {index}"), index.to_string().as_bytes());
    }
}

fn records(cli: &Cli, name: &str) -> String {
    (0..3).map(|index| cli.out(&format!("consume {name} --partition {index}"))).collect()
}

fn cli_of(node: &Process) -> Cli {
    Cli(node.address.to_string())
}

/// The directories of a single node that was killed. Their names need quotes in a shell.
fn used_directories(root: &Dir, count: usize) -> Vec<PathBuf> {
    let dirs = Vec::from_iter((0..count).map(|index| root.path().join(format!("it's {index}"))));
    let mut node = launch(&dirs).start();
    fill(&cli_of(&node), "t", 1);
    node.stop(Signal::KILL);
    dirs
}

/// The value of a key in a directory's `meta.properties`.
fn value(dir: &Path, key: &str) -> String {
    let text = fs::read_to_string(dir.join(META)).unwrap();
    text.lines().find_map(|line| line.strip_prefix(key)).unwrap().into()
}

/// Makes the directory one that Kafka or an earlier Ringlog has left, without the file.
fn remove_both(dir: &Path) {
    fs::remove_file(dir.join(META)).unwrap();
    fs::remove_file(dir.join(COPY)).unwrap();
}

/// Runs the first command that a message names, in `dir`. Returns whether it has succeeded.
fn follow(message: &str, dir: &Path, cluster_id: &str) -> bool {
    let (_, rest) = message.split_once("run `").unwrap_or_else(|| panic!("{message}"));
    let mut shell = clean_command("sh");
    shell.args(["-c", rest.split_once('`').unwrap().0]).current_dir(dir);
    printed(shell.env("CLUSTER_ID", cluster_id)).code == 0
}

#[test]
fn a_missing_or_empty_file_comes_back_from_its_copy() {
    let root = Dir::empty();
    let dirs = used_directories(&root, 2);
    for (index, content) in [(0, None), (1, None), (0, Some("")), (1, Some("\0\0\0"))] {
        let path = dirs[index].join(META);
        let before = fs::read(&path).unwrap();
        match content {
            Some(content) => fs::write(&path, content).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        let mut node = launch(&dirs).start();
        assert_eq!(records(&cli_of(&node), "t"), RECORDS);
        assert_eq!(node.lines_with("is back from its copy").len(), 1);
        assert_eq!(fs::read(&path).unwrap(), before);
        node.stop(Signal::TERM);
    }
}

#[test]
fn a_damaged_file_is_kept_until_the_operator_moves_it_aside() {
    let root = Dir::empty();
    let dirs = used_directories(&root, 1);
    fs::write(dirs[0].join(META), "version=2\nnode.id=1\n").unwrap();
    let before = root.contents();
    let message = launch(&dirs).refusal();
    assert_eq!(root.contents(), before);
    assert!(follow(&message, &dirs[0], ""));
    assert_eq!(records(&cli_of(&launch(&dirs).start()), "t"), RECORDS);
}

#[test]
fn the_copy_gives_no_other_node_and_no_emptied_directory_the_identity() {
    let root = Dir::empty();
    let dirs = used_directories(&root, 1);
    let id = value(&dirs[0], "directory.id=");
    fs::remove_file(dirs[0].join(META)).unwrap();
    let other = Launch { flags: "--shards 1 --memory 64M --node-id 2", ..launch(&dirs) };
    assert!(other.refusal().contains("belongs to node.id 1"));

    let emptied = [root.path().join("emptied")];
    fs::create_dir(&emptied[0]).unwrap();
    fs::copy(dirs[0].join(COPY), emptied[0].join(COPY)).unwrap();
    let _node = launch(&emptied).start();
    assert_ne!(value(&emptied[0], "directory.id="), id);
    assert_eq!(fs::read(emptied[0].join(COPY)).unwrap(), fs::read(emptied[0].join(META)).unwrap());
}

#[test]
fn without_a_copy_a_single_node_names_the_command_that_writes_the_file() {
    for (count, lost) in [(1, 0), (2, 0), (2, 1)] {
        let root = Dir::empty();
        let dirs = used_directories(&root, count);
        let id = value(&dirs[lost], "directory.id=");
        remove_both(&dirs[lost]);
        // Only the first directory is needed for a start.
        let message = match lost {
            0 => launch(&dirs).refusal(),
            _ => launch(&dirs).start().log_text(),
        };
        assert!(follow(&message, root.path(), ""));
        assert_eq!(value(&dirs[lost], "directory.id="), id);
        assert_eq!(records(&cli_of(&launch(&dirs).start()), "t"), RECORDS);
    }
}

/// Stops node `id`, and starts it without its file, first with the copy and then without it.
fn lose_twice(cluster: &mut Cluster, id: u16, flags: &str, voters: &[u16], nodes: usize) {
    let dir = cluster.data(id);
    let (cluster_id, directory) = (value(&dir, "cluster.id="), value(&dir, "directory.id="));
    let healthy = format!("status --brokers {nodes} --wait 60");
    fill(&cluster.cli(1), "alone", 1);
    fill(&cluster.cli(1), "shared", 2);
    cluster.kill(id);
    fs::remove_file(dir.join(META)).unwrap();
    cluster.spawn(flags, id, voters);
    wait_until("the start", || cluster.log(id).contains("is back from its copy"));
    cluster.expect(&healthy, "is healthy");
    assert_eq!(value(&dir, "directory.id="), directory);

    cluster.kill(id);
    remove_both(&dir);
    let message = printed(&mut cluster.command(flags, id, voters)).text;
    assert!(!follow(&message, &dir, "") && !dir.join(META).exists(), "it needs the cluster's id");
    assert!(follow(&message, &dir, &cluster_id));
    cluster.spawn(flags, id, voters);
    wait_until("the start", || cluster.log(id).contains("serving"));
    cluster.expect(&healthy, "is healthy");
    assert_ne!(value(&dir, "directory.id="), directory, "nothing has proven the former id");
    for topic in ["alone", "shared"] {
        assert_eq!(records(&cluster.cli(1), topic), RECORDS);
    }
}

#[test]
fn a_broker_keeps_its_records() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1]);
    cluster.start_broker(2);
    lose_twice(&mut cluster, 2, "--roles broker", &[1], 2);
}

#[test]
#[ignore = "takes seconds"]
fn a_voter_keeps_its_records_and_gets_its_vote_back() {
    let mut cluster = Cluster::of_three();
    cluster.await_healthy(3);
    lose_twice(&mut cluster, 3, "", &[1, 2, 3], 3);
    cluster.await_healthy(3);
    let id = value(&cluster.data(3), "directory.id=");
    let quorum = "kafka-script kafka-metadata-quorum describe --status";
    wait_until("the vote", || {
        let status = cluster.cli(1).attempt(quorum).unwrap_or_default();
        status.lines().any(|line| line.starts_with("CurrentVoters") && line.contains(&id))
    });
}
