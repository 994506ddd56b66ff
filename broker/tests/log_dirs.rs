//! Real processes with several log directories. `sim/stories/log_dirs.rs` has failing disks.

use std::fs;

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};
use ringlog_wire::api::describe_log_dirs::{
    self, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
};

use crate::common::client::Topic;
use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, batch_of_size, values};
use crate::common::{Client, Dir, eventually, wait_until};
use crate::configs::{BROKER, alter, set};
use crate::log_tool::assert_sound;

const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The paths of three log directories in a temporary one.
fn three(root: &Dir) -> [String; 3] {
    ["a", "b", "c"].map(|name| root.path().join(name).display().to_string())
}

fn launch(paths: &[String]) -> Launch {
    let data = Some(paths.join(",").into());
    Launch { flags: "--shards 2 --memory 128M", data, ..Launch::default() }
}

fn describe(client: &mut Client) -> Vec<DescribeLogDirsResult> {
    let request = DescribeLogDirsRequest { topics: None };
    client.call::<_, DescribeLogDirsResponse>(&describe_log_dirs::API, 5, &request).results
}

/// The partitions of a topic in each directory. A copy that is being made has a negative number.
fn placement(client: &mut Client, topic: &str) -> Vec<Vec<i32>> {
    let in_dir = |dir: DescribeLogDirsResult| {
        let partitions =
            dir.topics.iter().filter(|it| it.name == topic).flat_map(|it| &it.partitions);
        partitions
            .map(|it| if it.is_future_key { !it.partition_index } else { it.partition_index })
            .collect()
    };
    describe(client).into_iter().map(in_dir).collect()
}

fn ask_to_move(client: &mut Client, topic: &str, index: i32, path: &str) -> ErrorCode {
    let request = requests::move_replica(topic, index, path);
    let response: AlterReplicaLogDirsResponse =
        client.call(&alter_replica_log_dirs::API, 2, &request);
    response.results[0].partitions[0].error_code
}

fn read(client: &mut Client, topic: &Topic, index: i32) -> Vec<Vec<u8>> {
    eventually("a leader", || {
        let data = client.fetch(topic, index, 0);
        data.error_code.is_none().then(|| values(&data.records.unwrap()))
    })
}

fn names(path: &str, prefix: &str) -> Vec<String> {
    let all = fs::read_dir(path).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    all.filter(|name| name.starts_with(prefix)).collect()
}

#[test]
fn replicas_are_spread_and_survive_a_kill_and_a_change_of_paths() {
    let root = Dir::empty();
    let mut paths = three(&root);
    let mut broker = launch(&paths).start();
    let mut client = broker.client();
    let topic = client.create("t", 12);
    client.append_to_all(&topic, 0..12, &batch(&[b"first"]));
    let before = placement(&mut client, "t");
    assert!(before.iter().all(|it| it.len() == 4), "{before:?}");
    let replicas =
        |path: &String| broker.metrics().sum("ringlog_log_dir_replicas", &[("dir", path)]);
    wait_until("the metrics", || paths.iter().all(|path| replicas(path) == 4.0));
    broker.stop(Signal::KILL);

    let renamed = format!("{}2", paths[1]);
    fs::rename(std::mem::replace(&mut paths[1], renamed), &paths[1]).unwrap();
    let mut broker = launch(&paths).start();
    let mut client = broker.client();
    (0..12).for_each(|index| assert_eq!(read(&mut client, &topic, index), [b"first"]));
    assert_eq!(placement(&mut client, "t"), before);
    broker.stop(Signal::TERM);
    for path in &paths {
        assert_sound(path);
        assert_eq!(names(path, ".kafka_cleanshutdown").len(), 1);
    }
}

#[test]
fn a_move_is_throttled_cancelled_and_resumed_after_a_restart() {
    let root = Dir::empty();
    let paths = three(&root);
    let mut broker = launch(&paths).start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    (0..40).for_each(|_| _ = client.append(&topic, 0, batch_of_size(500_000)));
    assert_eq!(placement(&mut client, "t"), [&[0][..], &[], &[]]);
    set(&mut client, BROKER, "", &[&format!("{MOVE_RATE}=1000")]);

    assert_eq!(ask_to_move(&mut client, "t", 0, &paths[1]), ErrorCode::None);
    assert_eq!(placement(&mut client, "t"), [&[0][..], &[!0], &[]]);
    wait_until("the copy", || !names(&paths[1], "t-0").is_empty());
    assert_eq!(ask_to_move(&mut client, "t", 0, &paths[0]), ErrorCode::None);
    wait_until("its removal", || names(&paths[1], "t-0").is_empty());

    assert_eq!(ask_to_move(&mut client, "t", 0, &paths[2]), ErrorCode::None);
    wait_until("the copy", || names(&paths[2], "t-0").len() == 2);
    broker.restart(Signal::KILL);
    let mut client = broker.client();
    assert_eq!(placement(&mut client, "t"), [&[0][..], &[], &[!0]]);
    set(&mut client, BROKER, "", &[&format!("-{MOVE_RATE}")]);
    wait_until("the move", || names(&paths[0], "t-0").is_empty());
    assert_eq!(placement(&mut client, "t"), [&[][..], &[], &[0]]);
    assert_eq!(client.append(&topic, 0, batch(&[b"last"])), 40);
    broker.stop(Signal::TERM);
    assert_eq!(names(&paths[2], "t-0"), ["t-0"]);
    assert_sound(&paths[2]);
}

#[test]
fn a_cordoned_directory_gets_no_replicas_and_errors_are_kafkas() {
    let root = Dir::empty();
    let paths = three(&root);
    let broker = launch(&paths).start();
    let mut client = broker.client();
    let refusal = alter(&mut client, BROKER, "1", &["cordoned.log.dirs=/elsewhere"]);
    assert_eq!(refusal.0, ErrorCode::InvalidRequest);
    set(&mut client, BROKER, "1", &[&format!("cordoned.log.dirs={}", paths[0])]);
    wait_until("the cordon", || describe(&mut client)[0].is_cordoned);
    client.create("t", 4);
    assert_eq!(Vec::from_iter(placement(&mut client, "t").iter().map(Vec::len)), [0, 2, 2]);
    for (topic, path, code) in [
        ("t", &*paths[0], ErrorCode::InvalidReplicaAssignment),
        ("t", &format!("{}/", paths[1]), ErrorCode::LogDirNotFound),
        ("unknown", &paths[1], ErrorCode::UnknownTopicOrPartition),
        (&"x".repeat(240), &paths[1], ErrorCode::InvalidTopicException),
    ] {
        assert_eq!(ask_to_move(&mut client, topic, 0, path), code);
    }
}

#[test]
fn an_absent_directory_keeps_its_replicas_offline_until_it_is_back_or_given_up() {
    let root = Dir::empty();
    let (paths, aside) = (three(&root), root.path().join("aside"));
    let mut broker = launch(&paths).start();
    let mut client = broker.client();
    let topic = client.create("t", 3);
    client.append_to_all(&topic, 0..3, &batch(&[b"first"]));
    let [lucky, unlucky, _] = placement(&mut client, "t").concat()[..] else { panic!() };
    broker.stop(Signal::KILL);
    fs::rename(&paths[1], &aside).unwrap();

    // The directory is no longer named, or it is empty as after a failed mount.
    for named in [&[paths[0].clone(), paths[2].clone()][..], &paths] {
        let mut broker = launch(named).start();
        let mut client = broker.client();
        assert_eq!(read(&mut client, &topic, lucky), [b"first"]);
        assert!(!client.produce(&topic, unlucky, batch(&[b"no"])).error_code.is_none());
        assert_eq!(placement(&mut client, "t").concat().len(), 2);
        wait_until("the problem", || broker.get("/health").1.contains("--lost-dirs"));
        broker.stop(Signal::TERM);
    }
    assert!(names(&paths[1], "").is_empty(), "nothing is written to the mount point");

    fs::rename(&aside, &paths[1]).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, unlucky), [b"first"]);
    broker.stop(Signal::TERM);

    let properties = fs::read_to_string(format!("{}/meta.properties", paths[1])).unwrap();
    let id = properties.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap();
    fs::remove_dir_all(&paths[1]).unwrap();
    let environment = vec![("RINGLOG_LOST_DIRS", id.to_string())];
    let broker = Launch { environment, ..launch(&paths) }.start();
    assert!(read(&mut broker.client(), &topic, unlucky).is_empty());
    assert_eq!(broker.lines_with("a replica begins empty").len(), 1);
    wait_until("health", || broker.get("/health").0 == 200);
}

#[test]
fn a_directory_of_another_broker_or_the_same_one_twice_stops_the_start() {
    let root = Dir::empty();
    let [own, second, foreign] = three(&root);
    launch(&[own.clone(), second.clone()]).start().stop(Signal::TERM);
    launch(std::slice::from_ref(&foreign)).start().stop(Signal::TERM);
    let link = format!("{second}-link");
    std::os::unix::fs::symlink(&second, &link).unwrap();
    for (paths, why) in [
        ([&own, &second, &link], "or a copy of it"),
        ([&own, &second, &foreign], "Nothing was touched"),
        ([&second, &own, &foreign], "put it first in log.dirs"),
    ] {
        let log = launch(&paths.map(String::clone)).refusal();
        assert!(log.contains(why), "{log}");
        assert!(paths.iter().all(|path| names(path, ".kafka_cleanshutdown").len() == 1));
    }
}

#[test]
fn the_metadata_can_have_a_directory_of_its_own() {
    let root = Dir::empty();
    let [metadata, paths @ ..] = three(&root);
    let environment = vec![("KAFKA_METADATA_LOG_DIR", metadata.clone())];
    let mut broker = Launch { environment, ..launch(&paths) }.start();
    let mut client = broker.client();
    let topic = client.create("t", 2);
    client.append_to_all(&topic, 0..2, &batch(&[b"first"]));
    assert_eq!(Vec::from_iter(describe(&mut client).into_iter().map(|it| it.log_dir)), paths);
    broker.restart(Signal::KILL);
    (0..2).for_each(|index| assert_eq!(read(&mut broker.client(), &topic, index), [b"first"]));
    assert!(names(&metadata, "t-").is_empty() && names(&metadata, "__cluster_metadata").len() == 1);
}
