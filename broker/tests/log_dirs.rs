//! Real processes with several log directories. `sim/stories/log_dirs.rs` has failing disks.

use std::fs;
use std::io::Write;
use std::net::TcpStream;

use ringlog_client::requests;
use ringlog_testkit::http;
use ringlog_testkit::process::run;
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};
use ringlog_wire::api::describe_log_dirs::{
    self, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
};
use ringlog_wire::api::init_producer_id::{self, InitProducerIdResponse};
use ringlog_wire::{ErrorCode, Uuid};

use crate::common::client::Topic;
use crate::common::cluster::Cluster;
use crate::common::process::{Launch, Process, Signal};
use crate::common::records::{batch, batch_of_size, idempotent, values};
use crate::common::{Client, Dir, NO_RETENTION_CHECK, eventually, wait_until};
use crate::configs::{BROKER, alter, set};
use crate::log_tool::assert_sound;
use crate::waiting::{assert_numbered, pipeline};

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
    let request = DescribeLogDirsRequest { topics: None, include_growth: false };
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

fn id_of(path: &str) -> Uuid {
    let properties = fs::read_to_string(format!("{path}/meta.properties")).unwrap();
    properties.lines().find_map(|it| it.strip_prefix("directory.id=")?.parse().ok()).unwrap()
}

/// Runs `work`, which puts one replica into `paths[dir]`, and waits until the metadata says so.
fn with_assignment<T>(paths: &[String], dir: usize, work: impl FnOnce() -> T) -> T {
    let segment = format!("{}/__cluster_metadata-0/{:020}.log", paths[0], 0);
    let id = id_of(&paths[dir]);
    let mentions = || fs::read(&segment).unwrap().windows(16).filter(|it| *it == id.0).count();
    let before = mentions();
    let result = work();
    wait_until("the replica's assignment", || mentions() > before);
    result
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
    for index in 0..12 {
        assert_eq!(read(&mut client, &topic, index), [b"first"]);
    }
    assert_eq!(placement(&mut client, "t"), before);
    broker.stop(Signal::TERM);
    for path in &paths {
        assert_sound(path);
        assert_eq!(names(path, ".kafka_cleanshutdown").len(), 1);
    }
}

#[test]
fn producers_without_idempotence_or_acknowledgements_do_not_notice_a_move() {
    let root = Dir::empty();
    let paths = three(&root);
    let broker = launch(&paths).start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let mut next = 0_i64;
    for (acks, target) in [(-1, 1), (1, 2), (0, 0)] {
        assert_eq!(ask_to_move(&mut client, "t", 0, &paths[target]), ErrorCode::None);
        wait_until("the end of the move", || {
            let batches = (next..next + 50).map(|n| batch(&[&n.to_be_bytes()]));
            pipeline(&mut client, &topic, 0, acks, next, batches);
            next += 50;
            placement(&mut client, "t")[target] == [0]
        });
    }
    assert_numbered(&mut client, &topic, 0, next);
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
    assert!(describe(&mut client)[0].is_cordoned);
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
fn a_cordon_and_its_removal_hold_as_soon_as_they_are_confirmed() {
    let root = Dir::empty();
    let broker = launch(&three(&root)).start();
    let mut client = broker.client();
    for topic in ["a", "b", "c"] {
        set(&mut client, BROKER, "1", &["cordoned.log.dirs=*"]);
        assert!(client.try_create(topic, 1).is_err());
        set(&mut client, BROKER, "1", &["-cordoned.log.dirs"]);
        client.create(topic, 1);
    }
}

#[test]
fn a_directory_can_be_named_before_the_topic_exists() {
    let root = Dir::empty();
    let paths = three(&root);
    let broker = launch(&paths).start();
    let mut client = broker.client();
    for index in 0..3 {
        let code = ask_to_move(&mut client, "t", index, &paths[2]);
        assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
    }
    client.create("t", 3);
    assert_eq!(placement(&mut client, "t"), [&[][..], &[], &[0, 1, 2]]);
}

/// Starts or restarts node 3, which is the only broker, and is also a controller if it is a voter.
fn start_third(cluster: &mut Cluster, voters: &[u16], paths: &[String]) {
    if cluster.running.contains_key(&3) {
        cluster.kill(3);
    }
    cluster.log_dirs = Some(paths.join(",").into());
    cluster.spawn(if voters.contains(&3) { "" } else { "--roles broker" }, 3, voters);
    let is_ready = || http::get(cluster.http_address(3), "/ready").is_ok_and(|it| it.0 == 200);
    wait_until("node 3", is_ready);
}

#[test]
#[ignore = "takes seconds"]
fn a_node_of_a_cluster_can_do_without_its_first_directory() {
    for voters in [&[1][..], &[1, 2, 3]] {
        let root = Dir::empty();
        let paths = three(&root);
        let mut cluster = Cluster::new();
        cluster.retention = "";
        cluster.settings = vec!["default.replication.factor=1".into(), NO_RETENTION_CHECK.into()];
        for id in voters.iter().filter(|id| **id != 3) {
            cluster.spawn("--roles controller", *id, voters);
        }
        start_third(&mut cluster, voters, &paths);
        ask_to_move(&mut cluster.client(3), "t", 0, &paths[1]);
        let topic = cluster.client(3).create("t", 1);
        cluster.client(3).append(&topic, 0, batch(&[b"first"]));
        let health = |cluster: &Cluster| http::get(cluster.http_address(3), "/health").unwrap();
        for _ in 0..2 {
            start_third(&mut cluster, voters, &paths[1..]);
            assert_eq!(read(&mut cluster.client(3), &topic, 0), [b"first"]);
            wait_until("health", || health(&cluster).0 == 200);
        }

        // This first directory is not empty, so its replica waits for it.
        start_third(&mut cluster, voters, &paths[2..]);
        wait_until("the problem", || health(&cluster).1.contains("no longer in log.dirs"));
        for name in ["__cluster_metadata-0", "ringlog.properties", "ringlog.directories"] {
            run("rm", ["-rf", &format!("{}/{name}", paths[1])]).unwrap();
        }
        start_third(&mut cluster, voters, &[paths[2].clone(), paths[1].clone()]);
        assert_eq!(read(&mut cluster.client(3), &topic, 0), [b"first"]);
    }
}

#[test]
fn stray_files_in_new_volumes_are_ignored_and_a_stale_clean_marker_is_removed() {
    let root = Dir::empty();
    let paths = three(&root);
    for path in &paths {
        fs::create_dir(path).unwrap();
        fs::write(format!("{path}/clusterID"), "mine").unwrap();
        let marker = r#"{"version":0,"brokerEpoch":5}"#;
        fs::write(format!("{path}/.kafka_cleanshutdown"), marker).unwrap();
    }
    let mut cluster = Cluster::new();
    cluster.spawn("--roles controller", 1, &[1]);
    start_third(&mut cluster, &[1], &paths);
    for path in &paths {
        assert_eq!(fs::read(format!("{path}/clusterID")).unwrap(), b"mine");
        assert_eq!(names(path, ".kafka_cleanshutdown"), [""; 0]);
    }
}

#[test]
fn a_single_node_cannot_do_without_its_first_directory() {
    let root = Dir::empty();
    let paths = three(&root);
    launch(&paths).start().stop(Signal::TERM);
    let log = launch(&paths[1..]).refusal();
    assert!(log.contains("this node's metadata was in"), "{log}");
}

#[test]
fn an_absent_directory_keeps_its_replicas_offline_until_it_is_back_or_given_up() {
    let root = Dir::empty();
    let paths = three(&root);
    let aside = root.path().join("aside");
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

    let id = id_of(&paths[1]);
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
        ([&own, &second, &foreign], "it belongs to cluster"),
        ([&second, &own, &foreign], "put it first in log.dirs"),
    ] {
        let log = launch(&paths.map(String::clone)).refusal();
        assert!(log.contains(why), "{log}");
        assert!(!log.contains("Remove __cluster"), "no advice costs the only metadata: {log}");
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
    for index in 0..2 {
        assert_eq!(read(&mut broker.client(), &topic, index), [b"first"]);
    }
    assert!(names(&metadata, "t-").is_empty() && names(&metadata, "__cluster_metadata").len() == 1);
}

#[test]
fn a_single_node_follows_its_metadata_log_to_another_directory() {
    let root = Dir::empty();
    let paths = three(&root);
    let with = |dir: usize| Launch {
        environment: vec![("KAFKA_METADATA_LOG_DIR", paths[dir].clone())],
        ..launch(&paths[..1])
    };
    let mut broker = with(0).start();
    let topic = broker.client().create("t", 1);
    let log_in = |dir: usize| format!("{}/__cluster_metadata-0", paths[dir]);
    for (earlier, (from, to)) in [(0, 1), (1, 2), (2, 1), (1, 0), (0, 2)].into_iter().enumerate() {
        broker.client().append(&topic, 0, batch(&[b"next"]));
        broker.stop(Signal::KILL);
        let aside = root.path().join("aside");
        fs::rename(log_in(from), &aside).unwrap();
        assert!(with(to).refusal().contains("Nothing was touched"), "it needs its log");
        fs::rename(&aside, log_in(to)).unwrap();
        broker = with(to).start();
        assert_eq!(read(&mut broker.client(), &topic, 0).len(), earlier + 1);
    }
    broker.restart(Signal::TERM);
    wait_until("health", || broker.get("/health").0 == 200);
}

#[test]
fn a_moved_metadata_log_is_used_once_its_deleted_former_directory_is_given_up() {
    for target in [0, 2] {
        let root = Dir::empty();
        let paths = three(&root);
        let with = |dir: usize, lost: Option<&str>| {
            let mut launch = launch(&paths[..1]);
            launch.environment.push(("KAFKA_METADATA_LOG_DIR", paths[dir].clone()));
            launch.environment.extend(lost.map(|id| ("RINGLOG_LOST_DIRS", id.into())));
            launch
        };
        let mut broker = with(1, None).start();
        let topic = broker.client().create("t", 1);
        broker.client().append(&topic, 0, batch(&[b"first"]));
        broker.stop(Signal::TERM);
        fs::create_dir_all(&paths[target]).unwrap();
        let log_in = |dir: usize| format!("{}/__cluster_metadata-0", paths[dir]);
        fs::rename(log_in(1), log_in(target)).unwrap();
        fs::remove_dir_all(&paths[1]).unwrap();

        let refusal = with(target, None).refusal();
        let id = refusal.split_once("`--lost-dirs=").and_then(|it| it.1.split('`').next());
        with(target, Some(id.expect(&refusal))).start().stop(Signal::TERM);
        let broker = with(target, None).start();
        assert_eq!(read(&mut broker.client(), &topic, 0), [b"first"]);
        wait_until("health", || broker.get("/health").0 == 200);
    }
}

#[test]
fn the_only_voter_follows_its_metadata_log_back_with_the_command_that_it_names() {
    let root = Dir::empty();
    let paths = three(&root);
    let mut cluster = Cluster::new();
    cluster.log_dirs = Some(paths[0].clone().into());
    for (earlier, dir) in [1, 2, 1].into_iter().enumerate() {
        cluster.settings = vec![format!("metadata.log.dir={}", paths[dir])];
        if earlier > 0 {
            cluster.start(1, &[1]);
            let refusal = cluster.running.remove(&1).unwrap().refusal();
            run("sh", ["-c", refusal.rsplit('`').nth(1).expect(&refusal)]).unwrap();
        }
        cluster.start(1, &[1]);
        cluster.await_healthy(1);
        cluster.client(1).create(&format!("t{earlier}"), 1);
        assert_eq!(cluster.cli(1).out("topic list").lines().count(), earlier + 1);
        cluster.kill(1);
    }
}

#[test]
fn without_a_login_the_http_port_tells_no_path() {
    let root = Dir::empty();
    let paths = three(&root);
    let with_console = |mode: &str| {
        let mut launch = launch(&paths);
        launch.environment.push(("RINGLOG_CONSOLE", mode.into()));
        launch.start()
    };
    with_console("open").stop(Signal::TERM);
    fs::remove_dir_all(&paths[1]).unwrap();
    let mut broker = with_console("off");
    let [health, metrics] = ["/health", "/metrics"].map(|path| broker.get(path).1);
    assert!(health.contains("The log directory log.dirs[1] is offline"), "{health}");
    assert!(metrics.contains("\nringlog_log_dir_offline{dir=\"log.dirs[1]\"} 1\n"));
    assert!(metrics.contains("\nkafka_log_logmanager_offlinelogdirectorycount 1\n"));
    let path = root.path().display().to_string();
    assert!(!(health + &metrics).contains(&path));
    broker.stop(Signal::TERM);

    // By default, only a request from this machine sees the paths, and a proxy's is none.
    let broker = with_console("auto");
    for endpoint in ["/health", "/metrics"] {
        assert!(broker.get(endpoint).1.contains(&path));
        for headers in [
            "Host: 127.0.0.1\r\nX-Forwarded-For: 10.0.0.7",
            "Host: 127.0.0.1\r\nX-Forwarded-Proto: https",
            "Host: 127.0.0.1\r\nVia: 1.1 proxy",
            "Host: public.example",
        ] {
            let mut proxy = TcpStream::connect(broker.http()).unwrap();
            write!(proxy, "GET {endpoint} HTTP/1.0\r\n{headers}\r\n\r\n").unwrap();
            let response = std::io::read_to_string(proxy).unwrap();
            assert!(response.contains("log.dirs[1]") && !response.contains(&path), "{response}");
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_node_of_a_cluster_fetches_its_metadata_into_another_directory() {
    for (voters, dirs) in [(&[1][..], &[1, 2, 0][..]), (&[1, 2, 3], &[1])] {
        let root = Dir::empty();
        let paths = three(&root);
        let mut cluster = Cluster::new();
        cluster.settings = vec!["default.replication.factor=1".into()];
        for id in voters.iter().filter(|id| **id != 3) {
            cluster.spawn("--roles controller", *id, voters);
        }
        start_third(&mut cluster, voters, &paths[..2]);
        let topic = cluster.client(3).create("t", 1);
        cluster.client(3).append(&topic, 0, batch(&[b"first"]));
        for dir in dirs {
            cluster.kill(3);
            run("rm", ["-rf", &format!("{}/__cluster_metadata-0", paths[0])]).unwrap();
            cluster.settings.push(format!("metadata.log.dir={}", paths[*dir]));
            start_third(&mut cluster, voters, &paths[..2]);
            assert_eq!(read(&mut cluster.client(3), &topic, 0), [b"first"]);
            wait_until("health", || {
                http::get(cluster.http_address(3), "/health").unwrap().0 == 200
            });
        }
    }
}

/// Makes a backup of the directory at `path` while the broker is stopped. Then lets `work` use the
/// broker, stops it with `signal`, and restores that directory alone.
fn with_restore(broker: &mut Process, path: &str, signal: Signal, work: impl FnOnce(&mut Process)) {
    let backup = format!("{path}-backup");
    broker.stop(Signal::TERM);
    run("cp", ["-a", path, &backup]).unwrap();
    broker.start_again();
    work(broker);
    broker.stop(signal);
    fs::remove_dir_all(path).unwrap();
    fs::rename(&backup, path).unwrap();
}

/// Writes a second record to a log that has just been moved, and may not be open yet.
fn append_after_move(client: &mut Client, topic: &Topic, index: i32) {
    assert_eq!(read(client, topic, index).len(), 1);
    client.append(topic, index, batch(&[b"second"]));
}

/// Starts a broker with the log t-0, which has one record and lies in the first directory.
fn with_one_record(paths: &[String; 3]) -> (Process, Topic) {
    let broker = launch(paths).start();
    let topic = with_assignment(paths, 0, || broker.client().create("t", 1));
    broker.client().append(&topic, 0, batch(&[b"first"]));
    (broker, topic)
}

/// Moves the log t-0, which has one record, and writes a second record to it.
fn move_and_append(broker: &Process, topic: &Topic, from: &str, to: &str) {
    let client = &mut broker.client();
    assert_eq!(ask_to_move(client, "t", 0, to), ErrorCode::None);
    wait_until("the move", || !names(from, "t-0").contains(&"t-0".to_string()));
    append_after_move(client, topic, 0);
}

/// Writes one record as a new idempotent producer, and returns its offset.
fn append_as_new_producer(client: &mut Client, topic: &Topic, index: i32) -> i64 {
    let producer = eventually("a producer id", || {
        let request = requests::init_producer_id(None, 0);
        let response: InitProducerIdResponse = client.call(&init_producer_id::API, 4, &request);
        response.error_code.is_none().then_some(response.producer_id)
    });
    client.append(topic, index, idempotent(producer, 0, 0, 1))
}

#[test]
fn restored_metadata_gives_out_no_producer_id_that_another_disk_knows() {
    let root = Dir::empty();
    let paths = three(&root);
    let mut broker = launch(&paths).start();
    let topic = broker.client().create("t", 3);
    let index = placement(&mut broker.client(), "t")[1][0];
    // Each shard has its own block of ids, so several connections ask for one.
    let append_four = |broker: &Process, first: i64| {
        let mut clients = Vec::from_iter((0..4).map(|_| broker.client()));
        let offsets = clients.iter_mut().map(|it| append_as_new_producer(it, &topic, index));
        assert_eq!(Vec::from_iter(offsets), Vec::from_iter(first..first + 4));
    };
    with_restore(&mut broker, &paths[0], Signal::TERM, |broker| append_four(broker, 0));
    broker.start_again();
    append_four(&broker, 4);
    assert_eq!(broker.lines_with("producer ids that the metadata has not given out").len(), 1);
}

#[test]
fn a_log_that_is_ahead_of_restored_metadata_is_reported_and_takes_writes_after_restarts() {
    const REPORT: &str = "logs are ahead of the metadata's leader epochs";
    let root = Dir::empty();
    let paths = three(&root);
    let mut broker = launch(&paths).start();
    let topic = broker.client().create("t", 3);
    let index = placement(&mut broker.client(), "t")[1][0];
    with_restore(&mut broker, &paths[0], Signal::TERM, |broker| {
        broker.restart(Signal::TERM);
        assert_eq!(broker.lines_with(REPORT), [""; 0]);
        broker.client().append(&topic, index, batch(&[b"first"]));
    });
    broker.start_again();
    assert_eq!(broker.lines_with(REPORT).len(), 1);
    let refused = broker.client().produce(&topic, index, batch(&[b"no"]));
    assert_eq!(refused.error_code, ErrorCode::KafkaStorageError);
    let reason = format!("leader epochs (1 in all: t-{index})");
    wait_until("the report in /health", || broker.get("/health").1.contains(&reason));
    broker.restart(Signal::TERM);
    assert_eq!(broker.client().append(&topic, index, batch(&[b"second"])), 1);
    wait_until("a healthy broker", || broker.get("/health").0 == 200);
}

#[test]
fn restored_metadata_does_not_set_a_newer_log_aside() {
    let root = Dir::empty();
    let paths = three(&root);
    let (mut broker, topic) = with_one_record(&paths);
    with_restore(&mut broker, &paths[0], Signal::TERM, |broker| {
        move_and_append(broker, &topic, &paths[0], &paths[2]);
    });
    let log = launch(&paths).refusal();
    assert!(log.contains("it is not clear which log counts"), "{log}");

    let outdated = format!("{}/t-0", paths[0]);
    fs::rename(&outdated, format!("{outdated}-stray")).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, 0), [&b"first"[..], b"second"]);
}

/// Creates the file with which the `log` of a refused start offers to go on, and returns its path.
fn give_up_journal(log: &str) -> String {
    let (_, rest) = log.split_once("create the empty file ").expect(log);
    let file = rest.split_inclusive(".fence").next().unwrap();
    fs::write(file, "").unwrap();
    file.to_string()
}

#[test]
fn the_wrong_choice_between_two_logs_can_be_undone_after_a_crash() {
    let root = Dir::empty();
    let paths = three(&root);
    let (mut broker, topic) = with_one_record(&paths);
    with_restore(&mut broker, &paths[0], Signal::KILL, |broker| {
        move_and_append(broker, &topic, &paths[0], &paths[2]);
    });
    assert!(launch(&paths).refusal().contains("it is not clear which log counts"));

    let [older, newer] = [0, 2].map(|dir| format!("{}/t-0", paths[dir]));
    fs::rename(&newer, format!("{newer}-stray")).unwrap();
    give_up_journal(&launch(&paths).refusal());
    broker.start_again();
    broker.stop(Signal::TERM);
    fs::rename(&older, format!("{older}-stray")).unwrap();
    fs::rename(format!("{newer}-stray"), &newer).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, 0), [&b"first"[..], b"second"]);
}

#[test]
fn the_outdated_log_of_a_restored_disk_is_set_aside() {
    let root = Dir::empty();
    let paths = three(&root);
    let mut broker = launch(&paths).start();
    let topic = with_assignment(&paths, 2, || broker.client().create("t", 3));
    let index = placement(&mut broker.client(), "t")[1][0];
    let name = format!("t-{index}");
    broker.client().append(&topic, index, batch(&[b"first"]));
    with_restore(&mut broker, &paths[1], Signal::TERM, |broker| {
        let client = &mut broker.client();
        let asked = with_assignment(&paths, 2, || ask_to_move(client, "t", index, &paths[2]));
        assert_eq!(asked, ErrorCode::None);
        wait_until("the move", || names(&paths[1], &name).is_empty());
        append_after_move(client, &topic, index);
    });
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, index), [&b"first"[..], b"second"]);
    assert!(names(&paths[1], &name)[0].ends_with("-stray"));
}

#[test]
fn a_log_that_is_set_aside_gets_its_records_from_the_journal() {
    let root = Dir::empty();
    let paths = three(&root);
    let mut broker = launch(&paths).start();
    let topic = with_assignment(&paths, 2, || broker.client().create("t", 3));
    let index = placement(&mut broker.client(), "t")[1][0];
    let name = format!("t-{index}");
    let backup = format!("{}-backup", paths[1]);
    broker.client().append(&topic, index, batch(&[b"first"]));
    broker.stop(Signal::KILL);
    run("cp", ["-a", &paths[1], &backup]).unwrap();
    broker.start_again();
    let client = &mut broker.client();
    let asked = with_assignment(&paths, 2, || ask_to_move(client, "t", index, &paths[2]));
    assert_eq!(asked, ErrorCode::None);
    wait_until("the move", || names(&paths[1], &name).is_empty());
    append_after_move(client, &topic, index);
    broker.stop(Signal::TERM);
    fs::remove_dir_all(&paths[1]).unwrap();
    fs::rename(&backup, &paths[1]).unwrap();

    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, index), [&b"first"[..], b"second"]);
    let stray = &names(&paths[1], &name)[0];
    let segment = fs::read(format!("{}/{stray}/{:020}.log", paths[1], 0)).unwrap();
    assert!(segment.windows(5).any(|it| it == b"first"));
}

#[test]
fn only_the_operator_can_give_up_the_journals_records_of_a_moved_log() {
    let root = Dir::empty();
    let paths = three(&root);
    let (mut broker, _) = with_one_record(&paths);
    broker.stop(Signal::KILL);
    fs::rename(format!("{}/t-0", paths[0]), format!("{}/t-0", paths[1])).unwrap();
    for old in ["t-0-stray", "t-0.0123456789abcdef0123456789abcdef-stray"] {
        fs::create_dir(format!("{}/{old}", paths[0])).unwrap();
    }
    let file = give_up_journal(&launch(&paths).refusal());
    broker.start_again();
    assert!(!fs::exists(file).unwrap(), "the consent counts for one crash only");
}

#[test]
fn a_log_that_was_moved_by_hand_to_an_absent_disk_keeps_its_journal() {
    let root = Dir::empty();
    let paths = three(&root);
    let (mut broker, topic) = with_one_record(&paths);
    broker.stop(Signal::KILL);
    let [own, other] = [0, 2].map(|dir| format!("{}/t-0", paths[dir]));
    fs::rename(&own, &other).unwrap();
    let log = launch(&paths[..2]).refusal();
    assert!(log.contains("t-0 may be in an absent directory"), "{log}");

    fs::rename(&other, &own).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, 0), [b"first"]);
}

#[test]
fn an_old_copy_in_the_place_of_a_moved_log_does_not_use_up_its_journal() {
    let root = Dir::empty();
    let paths = three(&root);
    let mut broker = launch(&paths).start();
    let topic = with_assignment(&paths, 0, || broker.client().create("t", 1));
    let [own, other] = [0, 2].map(|dir| format!("{}/t-0", paths[dir]));
    let copy = format!("{}-copy", paths[0]);
    run("cp", ["-a", &own, &copy]).unwrap();
    broker.client().append(&topic, 0, batch(&[b"first"]));
    broker.restart(Signal::TERM);
    append_after_move(&mut broker.client(), &topic, 0);
    broker.stop(Signal::KILL);
    fs::rename(&own, &other).unwrap();
    fs::rename(&copy, &own).unwrap();
    assert!(launch(&paths).refusal().contains("it is not clear which log counts"));

    fs::rename(&own, format!("{own}-stray")).unwrap();
    assert!(launch(&paths).refusal().contains("Move it back"));
    fs::rename(&other, &own).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, 0), [&b"first"[..], b"second"]);
}

#[test]
fn neither_of_two_logs_is_set_aside_if_the_journal_cannot_be_replayed() {
    let root = Dir::empty();
    let paths = three(&root);
    let (mut broker, topic) = with_one_record(&paths);
    broker.stop(Signal::KILL);
    let [own, other] = [0, 2].map(|dir| format!("{}/t-0", paths[dir]));
    run("cp", ["-a", &own, &other]).unwrap();
    // A directory in the segment's place makes the replay fail, even for root.
    let segment = format!("{own}/{:020}.log", 0);
    let saved = format!("{}-segment", paths[0]);
    fs::rename(&segment, &saved).unwrap();
    fs::create_dir(&segment).unwrap();
    let log = launch(&paths).refusal();
    assert!(log.contains("t-0 has two logs, and the journal cannot be replayed"), "{log}");

    fs::remove_dir(&segment).unwrap();
    fs::rename(&saved, &segment).unwrap();
    fs::remove_dir_all(&other).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, 0), [b"first"]);
}

#[test]
fn a_log_can_be_moved_by_hand_only_after_a_clean_stop() {
    let root = Dir::empty();
    let paths = three(&root);
    let (mut broker, topic) = with_one_record(&paths);
    broker.stop(Signal::KILL);
    let own = format!("{}/t-0", paths[0]);
    let other = format!("{}/t-0", paths[1]);
    fs::rename(&own, &other).unwrap();
    let log = launch(&paths).refusal();
    assert!(log.contains("Move it back"), "{log}");

    fs::rename(&other, &own).unwrap();
    broker.start_again();
    broker.stop(Signal::TERM);
    fs::rename(&own, &other).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, 0), [b"first"]);
}

/// The metadata learns of a move only later, so it cannot tell where the log was at the crash.
#[test]
fn a_log_that_is_moved_by_hand_right_after_the_brokers_move_is_sent_back() {
    let root = Dir::empty();
    let paths = three(&root);
    let (mut broker, topic) = with_one_record(&paths);
    move_and_append(&broker, &topic, &paths[0], &paths[2]);
    broker.stop(Signal::KILL);
    let log_in = |dir: usize| format!("{}/t-0", paths[dir]);
    for (from, to) in [(2, 0), (0, 1)] {
        fs::rename(log_in(from), log_in(to)).unwrap();
        let log = launch(&paths).refusal();
        assert!(log.contains(&format!("Move it back to {}", paths[2])), "{log}");
    }
    fs::rename(log_in(1), log_in(2)).unwrap();
    broker.start_again();
    assert_eq!(read(&mut broker.client(), &topic, 0), [&b"first"[..], b"second"]);
}

#[test]
fn a_cordon_whose_directory_has_a_new_path_is_reported() {
    let root = Dir::empty();
    let mut paths = three(&root);
    let mut broker = launch(&paths).start();
    set(&mut broker.client(), BROKER, "1", &[&format!("cordoned.log.dirs={}", paths[2])]);
    broker.restart(Signal::TERM);
    assert_eq!(broker.lines_with("no longer cordoned"), [""; 0]);
    broker.stop(Signal::TERM);
    let renamed = format!("{}2", paths[2]);
    fs::rename(std::mem::replace(&mut paths[2], renamed), &paths[2]).unwrap();
    assert_eq!(launch(&paths).start().lines_with("no longer cordoned").len(), 1);
}
