//! Runs clusters of `ringlog` processes through the procedures of `docs/operating/controllers.md`.
//! Random faults and the speed of a failover are tested in the simulation (`sim`).

use std::cell::Cell;
use std::fs;
use std::io::Write;
use std::net::TcpStream;

use ringlog_api::table::{ListenerKind, TABLE};
use ringlog_metadata::cluster::balance;
use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_storage::journal;
use ringlog_testkit::http;
use ringlog_wire::api::create_topics::{
    self, CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::quorum::StatusResponse;
use ringlog_wire::api::remove_raft_voter::{self, RemoveRaftVoterRequest};
use ringlog_wire::header::RequestHeader;

use crate::common::cli::{Cli, outputs, printed};
use crate::common::client::Topic;
use crate::common::cluster::Cluster;
use crate::common::exposition::Page;
use crate::common::process::{Program, Signal};
use crate::common::records::{batch, values};
use crate::common::tls::Authority;
use crate::common::{Client, TIMEOUT, eventually, free_ports, wait_until};
use crate::configs::alter;
use crate::monitoring::commit_all;

const PARTITIONS: i32 = 3;

/// What these tests do with a topic of [`PARTITIONS`] partitions.
impl Cluster {
    /// Tries `attempt` for each partition on every node, until it has succeeded on one.
    fn on_leaders(&self, what: &str, attempt: impl Fn(&mut Client, i32) -> Option<()>) {
        for index in 0..PARTITIONS {
            self.on_any(what, |client| attempt(client, index));
        }
    }

    fn write(&self, topic: &Topic, value: &str) {
        self.on_leaders("a write", |client, index| {
            client
                .produce(topic, index, batch(&[value.as_bytes()]))
                .error_code
                .is_none()
                .then_some(())
        });
    }

    /// Waits until the nodes together report this lag for all groups, and know all ends.
    fn await_lag(&self, lag: i32) {
        let scrape = |id: &u16| Page::scrape(self.http_address(*id)).ok();
        eventually("the lag", || {
            let pages: Vec<_> = self.running.keys().map(scrape).collect::<Option<_>>()?;
            let sum = |name| pages.iter().map(|page| page.sum(name, &[])).sum::<f64>();
            let found = (sum("ringlog_group_lag"), sum("ringlog_group_lag_unknown_partitions"));
            (found == (lag.into(), 0.0)).then_some(())
        });
    }

    /// The sum of the end offsets of a topic's partitions.
    fn records(&self, topic: &Topic) -> i32 {
        let sum = Cell::new(0);
        self.on_leaders("the end offset", |client, index| {
            let found = client.offset_as(7, topic, index, -1);
            found.error_code.is_none().then(|| sum.set(sum.get() + found.offset as i32))
        });
        sum.get()
    }

    fn assert_holds(&self, topic: &Topic, expected: &[&str]) {
        self.on_leaders("reading all records", |client, index| {
            let mut found = values(&client.fetch(topic, index, 0).records?);
            // A write whose first attempt has failed may be there twice.
            found.dedup();
            found.iter().eq(expected.iter().map(|it| it.as_bytes())).then_some(())
        });
    }
}

#[test]
fn two_brokers_of_two_shards_lead_on_all_four_shards() {
    let mut cluster = Cluster::new();
    // Nodes with odd ids have two shards.
    let ids = [1, 3];
    for id in &ids {
        cluster.start(*id, &ids);
    }
    cluster.await_healthy(2);
    cluster.client(1).create("orders", 48);
    for id in ids {
        let leaders = eventually("24 leaders", || {
            let page = Page::scrape(cluster.http_address(id)).ok()?;
            let led_by = |shard| page.sum("ringlog_shard_leaders", &[("shard", shard)]);
            Some(["0", "1"].map(led_by)).filter(|[first, second]| first + second == 24.0)
        });
        assert_eq!(leaders, [12.0, 12.0]);
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_single_node_grows_to_three_and_is_then_replaced_by_a_fourth() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[]);
    cluster.await_healthy(1);
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "alone");
    cluster.kill(1);

    for id in 1..=3 {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_healthy(3);
    cluster.cli(1).fails("cluster balance --replication-factor 3", 9, "Nothing was changed");
    cluster.expect("balance --replication-factor 3 --min-insync-replicas 2 --yes", "is balanced");
    cluster.write(&topic, "three");
    cluster.kill(1);
    cluster.write(&topic, "two");
    let (is_healthy, text) = cluster.tool("status");
    assert!(!is_healthy && text.contains("ringlog cluster decommission 1"), "{text}");
    assert!(cluster.tool("decommission 1 --yes").1.contains("Add a broker first"));

    cluster.start(4, &[2, 3, 4]);
    cluster.await_status("the fourth node", |it| {
        it["brokers"][3]["is_fenced"] == false && it["quorum"]["voters"][3].is_object()
    });
    cluster.expect("decommission 1 --yes", "Node 1 is removed");
    cluster.await_healthy(3);
    cluster.kill(2);
    cluster.write(&topic, "four");
    cluster.assert_holds(&topic, &["alone", "three", "two", "four"]);

    // A voter that has forgotten its votes must not take part.
    let metadata_dir = cluster.data(2).join("__cluster_metadata-0");
    fs::remove_file(metadata_dir.join("quorum-state")).unwrap();
    for _ in 0..2 {
        let (_, _, error) = outputs(&mut cluster.command("", 2, &[2, 3, 4]));
        assert!(error.contains("could vote twice"));
        let _ = fs::remove_dir_all(&metadata_dir);
    }
}

#[test]
#[ignore = "takes seconds"]
fn one_survivor_brings_the_cluster_back_after_the_majority_is_lost() {
    let mut cluster = Cluster::of_three();
    let topic = cluster.client(3).create("orders", PARTITIONS);
    cluster.write(&topic, "before");
    cluster.await_healthy(3);
    let force = |cluster: &Cluster, words| printed(&mut cluster.command(words, 3, &[1, 2, 3])).text;
    assert!(force(&cluster, "force-quorum --yes").contains("another broker has it locked"));
    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in [1, 2] {
        fs::remove_dir_all(cluster.data(id)).unwrap();
    }

    assert!(force(&cluster, "force-quorum").contains("Nothing was changed"));
    assert!(force(&cluster, "force-quorum --yes").contains("It is now the only voter"));
    cluster.session_ms = 3000;
    cluster.start(3, &[1, 2, 3]);
    cluster.await_status("the fencing of the lost nodes", |it| {
        (0..3).all(|at| it["brokers"][at]["is_fenced"] == (at < 2))
    });
    cluster.expect("force-leaders --yes", "");
    for id in [1, 2] {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_healthy(3);
    cluster.kill(3);
    cluster.write(&topic, "after");
    cluster.assert_holds(&topic, &["before", "after"]);
    // The lost records can have given a surviving replica any of the next leader epochs.
    cluster.on_leaders("an epoch beyond those", |client, index| {
        (client.offset_as(7, &topic, index, -1).leader_epoch >= 1000).then_some(())
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_forced_election_chooses_the_replica_with_the_most_records() {
    let mut cluster = Cluster::of_three();
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "before");
    cluster.kill(1);
    cluster.write(&topic, "not on node 1");
    // The pause keeps node 3 in the ISR: without a majority, nobody can change it.
    cluster.pause(3);
    for id in [2, 3] {
        cluster.kill(id);
    }
    cluster.session_ms = 3000;
    for id in [1, 2] {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_status("the fencing of node 3", |it| {
        (0..3).all(|at| it["brokers"][at]["is_fenced"] == (at == 2))
    });
    eventually("the election", || cluster.tool("force-leaders --yes").0.then_some(()));
    cluster.assert_holds(&topic, &["before", "not on node 1"]);
}

#[test]
#[ignore = "takes seconds"]
fn a_damaged_last_leader_costs_no_records_after_a_crash_of_all_nodes() {
    let mut cluster = Cluster::of_three();
    let topic = cluster.client(1).create("orders", PARTITIONS);
    let written = ["first", "second", "third"];
    for value in &written {
        cluster.write(&topic, value);
    }
    let segment =
        |it: &Cluster, id, index| it.data(id).join(format!("orders-{index}/{:020}.log", 0));
    for (id, index) in (1..=3).flat_map(|id| (0..PARTITIONS).map(move |index| (id, index))) {
        let bytes = || fs::read(segment(&cluster, id, index)).ok();
        eventually("the segment's write", || bytes()?.windows(5).position(|it| it == b"third"));
    }
    // The pauses keep the ISRs whole: without a majority, nobody can change them.
    for id in 1..=3 {
        cluster.pause(id);
    }
    for id in 1..=3 {
        cluster.kill(id);
    }
    // The journals would repair the damage.
    for id in 1..=3 {
        fs::remove_file(cluster.data(id).join(journal::LIST)).unwrap();
        fs::remove_dir_all(cluster.data(id).join(journal::DIR)).unwrap();
    }
    // Each partition keeps one intact replica, on another node for each partition.
    for (index, id) in (0..PARTITIONS).flat_map(|it| [(it, it + 1), (it, (it + 1) % 3 + 1)]) {
        let path = segment(&cluster, id as u16, index);
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes.windows(6).position(|it| it == b"second").unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    cluster.session_ms = 3000;
    for id in 1..=3 {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_healthy(3);
    cluster.assert_holds(&topic, &written);
    assert!((1..=3).any(|id| cluster.log(id).contains("the last leaders had lost")));
}

#[test]
#[ignore = "takes seconds"]
fn a_cluster_starts_after_all_of_its_addresses_have_changed() {
    let mut cluster = Cluster::of_three();
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "before");
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.change_ports();
    cluster.session_ms = 3000;
    for id in 1..=3 {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_healthy(3);
    cluster.write(&topic, "after");
    cluster.assert_holds(&topic, &["before", "after"]);
}

#[test]
#[ignore = "takes seconds"]
fn a_cluster_is_healthy_again_only_when_a_new_disk_has_its_vote() {
    let mut cluster = Cluster::of_three();
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "before");
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.start(3, &[1, 2, 3]);
    cluster.expect(&format!("status --wait {}", TIMEOUT.as_secs()), "is healthy");
    cluster.kill(1);
    cluster.write(&topic, "after");
    cluster.assert_holds(&topic, &["before", "after"]);
}

#[test]
#[ignore = "takes seconds"]
fn disks_are_replaced_in_turn_with_kafkas_list_of_voters() {
    let mut cluster = Cluster::new();
    let voters = [1, 2, 3].map(|id| format!("{id}@{}", cluster.controller_address(id))).join(",");
    let text = format!(
        "process.roles=broker,controller\ncontroller.quorum.voters={voters}\n\
         default.replication.factor=3\nbroker.session.timeout.ms={}",
        cluster.session_ms
    );
    cluster.dir.write("server.properties", &text);
    let config = format!("--config {}/server.properties", cluster.dir.path().display());
    for id in 1..=3 {
        cluster.spawn(&config, id, &[]);
    }
    cluster.await_healthy(3);
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "before");
    for id in [1, 2] {
        cluster.kill(id);
        fs::remove_dir_all(cluster.data(id)).unwrap();
        cluster.spawn(&config, id, &[]);
        let probe = || http::get(cluster.http_address(id), "/caught-up");
        wait_until("the probe", || probe().is_ok_and(|(status, _)| status == 200));
    }
    cluster.kill(3);
    cluster.write(&topic, "after");
    cluster.assert_holds(&topic, &["before", "after"]);
}

#[test]
fn a_broker_without_a_bucket_gets_no_replica_of_a_tiered_topic() {
    const TIERED: &str = "remote.storage.enable=true";
    let mut cluster = Cluster::new();
    let bucket = cluster.dir.path().join("bucket");
    fs::create_dir(&bucket).unwrap();
    cluster.settings = vec![format!("ringlog.remote.storage=file://{}", bucket.display())];
    cluster.start(1, &[1]);
    cluster.await_healthy(1);
    let cli = cluster.cli(1);
    cli.out(&format!("topic create --topic tiered --partitions 1 --config {TIERED}"));
    cluster.settings = vec!["remote.log.storage.system.enable=true".into()];
    cluster.start_broker(2);

    let client = &mut cluster.client(1);
    let topic = client.create("orders", PARTITIONS);
    let assert_refused = |text: String| assert!(text.contains("Broker 2 cannot have"), "{text}");
    assert_refused(alter(client, RESOURCE_TOPIC, "orders", &[TIERED]).1.unwrap_or_default());
    let create = format!("topic create --topic new --partitions 2 --config {TIERED}");
    assert_refused(cli.run(&create, b"").2);
    assert_refused(cli.run("topic alter --topic tiered --partitions 3", b"").2);
    assert_refused(cluster.tool("decommission 1 --yes").1);
    cluster.write(&topic, "still online");
}

#[test]
#[ignore = "takes seconds"]
fn a_voter_restarts_as_a_broker_only_after_it_was_removed() {
    let mut cluster = Cluster::of_three();
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "before");
    cluster.kill(3);
    let (_, _, error) = outputs(&mut cluster.command("--roles broker", 3, &[1, 2]));
    assert!(error.contains("is also a controller"));

    let meta = fs::read_to_string(cluster.data(3).join("meta.properties")).unwrap();
    let directory = meta.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap();
    let voter_directory_id = directory.parse().unwrap();
    let request = RemoveRaftVoterRequest { cluster_id: None, voter_id: 3, voter_directory_id };
    cluster.await_status("the removal", |it| {
        let _: StatusResponse = cluster.client(1).call(&remove_raft_voter::API, 0, &request);
        it["quorum"]["voters"].as_array().is_some_and(|all| all.len() == 2)
    });
    cluster.start_broker(3);
    cluster.write(&topic, "after");
    cluster.assert_holds(&topic, &["before", "after"]);
}

#[test]
#[ignore = "slow"]
fn a_plan_outlives_its_command_and_does_not_throttle_a_restarted_broker() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1]);
    cluster.start_broker(2);
    let cli = cluster.cli(1);
    cli.out("topic create t --partitions 1 --replication-factor 2 --config min.insync.replicas=1");
    // At one byte a second, nobody could copy these records.
    let write = || cli.feed("produce t", ("x".repeat(500_000) + "\n").repeat(40).as_bytes());
    write();
    cluster.start_broker(3);
    let words = "cluster balance --replication-factor 3 --throttle 1 --yes";
    let mut balance = Program::spawn(&mut cli.command(words), &cluster.dir.path().join("log"));
    cluster.await_status("the move", |it| it["plan"]["moving_partitions"] == 1);
    balance.stop(Signal::KILL);
    assert!(cluster.tool("status").1.contains("moves 1 partition"));

    for id in 2..=3 {
        cluster.kill(id);
    }
    write();
    let get = |address, path| http::get(address, path).unwrap_or_default();
    let controller = cluster.http_address(1);
    wait_until("the warning", || get(controller, "/health").1.contains("these brokers: 2, 3"));
    let page = Page::scrape(controller).unwrap();
    let gauge = |name| page.sum(&format!("ringlog_balance_{name}"), &[]);
    assert_eq!(["stalled", "throttle_bytes", "moving_partitions"].map(gauge), [1.0; 3]);
    assert_eq!(cluster.tool("status").1.matches("makes no progress").count(), 1);
    cluster.spawn("--roles broker", 2, &[1]);
    wait_until("broker 2 is in sync", || get(controller, "/health").1.contains("brokers: 3."));

    cluster.spawn("--roles broker", 3, &[1]);
    cluster.await_status("progress", |it| it["plan"]["problem"].is_null());
    cluster.expect("balance --replication-factor 3 --yes", "already carrying out");
    cluster.await_status("the end", |it| it["is_healthy"] == true && it["plan"].is_null());
    assert!(!cli.out("settings list --cluster").contains("balance"));
}

#[test]
#[ignore = "takes seconds"]
fn cancel_ends_the_moves_and_the_throttle_of_the_controller() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1]);
    cluster.await_healthy(1);
    let client = &mut cluster.client(1);
    let cli = cluster.cli(1);
    let topic = client.try_create_with("orders", 2, &[("min.insync.replicas", "1")]).unwrap();
    // At one byte a second, these records keep the move from ending.
    (0..30).for_each(|at| _ = client.append(&topic, at % 2, batch(&[&vec![0; 1_000_000]])));
    cli.out(&format!("settings set --cluster {}=1", balance::RATE));
    cluster.start_broker(2);

    let has_setting = |name| cli.out("settings list --cluster").contains(name);
    cluster.await_status("the move", |it| it["plan"]["moving_partitions"] == 1);
    assert!(has_setting(balance::THROTTLE));
    cluster.expect("cancel", "1 move is cancelled");
    assert!(!has_setting(balance::THROTTLE) && has_setting(balance::RATE));
    cluster
        .await_status("the end of the move", |it| it["is_healthy"] == true && it["plan"].is_null());
    assert!((0..2).all(|index| client.offset_as(7, &topic, index, -1).offset == 15));
}

/// A topic whose only replica is on broker 2.
pub fn on_broker_2(name: &str) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2] }],
        ..Default::default()
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_node_has_caught_up_only_when_its_replicas_are_in_sync() {
    let mut cluster = Cluster::of_three();
    cluster.cli(1).out("topic create t --partitions 3");
    cluster.running.remove(&3).expect("it runs").terminate().expect("a clean stop");
    // At this rate, the node cannot fetch what it has missed.
    cluster.cli(1).out("settings set --topic t follower.replication.throttled.replicas=*");
    cluster.cli(1).out("settings set --cluster follower.replication.throttled.rate=1");
    for _ in 0..3 {
        cluster.cli(1).feed("produce t --key k", "x\n".repeat(500_000).as_bytes());
    }
    cluster.start(3, &[1, 2, 3]);
    let responses = |path, expected| {
        eventually(path, || {
            http::get(cluster.http_address(3), path).ok().filter(|it| it.0 == expected)
        })
    };
    responses("/ready", 200);
    wait_until("the reason", || responses("/caught-up", 503).1.contains("not in sync yet: t-"));
    cluster.cli(1).out("settings delete --cluster follower.replication.throttled.rate");
    responses("/caught-up", 200);
}

#[test]
#[ignore = "slow"]
fn a_broker_with_more_topics_than_one_round_may_change_is_decommissioned() {
    let mut cluster = Cluster::new();
    cluster.session_ms = 600_000;
    cluster.start(1, &[1]);
    cluster.start_broker(2);
    let topic = |number| on_broker_2(&format!("t{number}"));
    for numbers in [0..2500, 2500..5001] {
        let request =
            CreateTopicsRequest { topics: numbers.map(topic).collect(), ..Default::default() };
        let told: CreateTopicsResponse = cluster.client(1).call(&create_topics::API, 7, &request);
        assert!(told.topics.iter().all(|it| it.error_code.is_none()));
    }
    cluster.expect("decommission 2 --yes", "Broker 2 has no replicas");
}

#[test]
fn nodes_with_different_voters_say_so_and_found_no_cluster() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1, 2]);
    cluster.start(2, &[1, 2, 3]);
    eventually("the advice", || {
        cluster.log(1).contains("Give all nodes the same list").then_some(())
    });
    assert!(!cluster.data(1).join("meta.properties").exists());
}

#[test]
fn empty_nodes_found_a_quorum_with_a_static_voter_and_say_what_they_wait_for() {
    let mut cluster = Cluster::new();
    // These two files are what `kafka-storage format` gives a static voter.
    cluster.start(1, &[]);
    cluster.await_healthy(1);
    cluster.kill(1);
    fs::rename(cluster.data(1), cluster.data(4)).unwrap();
    fs::create_dir(cluster.data(1)).unwrap();
    for name in ["meta.properties", "bootstrap.checkpoint"] {
        fs::copy(cluster.data(4).join(name), cluster.data(1).join(name)).unwrap();
    }
    for id in 1..=2 {
        cluster.start(id, &[1, 2, 3]);
    }
    eventually("the reason", || cluster.log(2).contains("A new quorum needs all").then_some(()));
    cluster.start(3, &[1, 2, 3]);
    cluster.await_healthy(3);
}

#[test]
#[ignore = "takes seconds"]
fn static_voters_start_on_disks_that_kafka_4_4_has_formatted() {
    use ringlog_partition::datadir::{DataDirIdentity, METADATA_DIR, QUORUM_CHECKPOINT};
    let format_and_start = |cluster: &mut Cluster, id: u16, disk: u8| {
        let identity =
            DataDirIdentity { cluster_id: "c".into(), directory: ringlog_wire::Uuid([disk; 16]) };
        let log = cluster.data(id).join(METADATA_DIR);
        fs::create_dir_all(&log).unwrap();
        fs::write(log.join(QUORUM_CHECKPOINT), ringlog_metadata::format::bootstrap_checkpoint(0))
            .unwrap();
        fs::write(cluster.data(id).join("meta.properties"), identity.meta_properties(id.into()))
            .unwrap();
        cluster.start(id, &[1, 2, 3]);
    };
    let mut cluster = Cluster::new();
    for id in 1..=3 {
        format_and_start(&mut cluster, id, id as u8);
    }
    cluster.await_healthy(3);
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "before");
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    format_and_start(&mut cluster, 3, 4);
    let probe = || http::get(cluster.http_address(3), "/caught-up");
    wait_until("the new disk", || probe().is_ok_and(|(status, _)| status == 200));
}

#[test]
fn garbage_on_the_controller_listener_harms_nobody() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1]);
    cluster.await_healthy(1);
    let mut random = fastrand::Rng::with_seed(1);
    for api in TABLE.iter().filter(|it| it.is_served_by(ListenerKind::Controller)).map(|it| it.api)
    {
        for _ in 0..40 {
            let version = random.i16(api.min..=api.max);
            let mut frame = vec![0; 4];
            let header =
                RequestHeader { key: api.key, version, correlation_id: 1, client_id: None };
            header.encode(api.is_flexible(version), &mut frame);
            frame.extend(
                (0..random.usize(..80)).map(|_| [0, 0, 0, 1, 2, 0x7f, 0xff][random.usize(..7)]),
            );
            let size = frame.len() as u32 - 4;
            frame[..4].copy_from_slice(&size.to_be_bytes());
            TcpStream::connect(cluster.controller_address(1)).unwrap().write_all(&frame).unwrap();
        }
    }
    // The controller refuses a topic for as long as the only broker is fenced.
    let mut client = cluster.client(1);
    let topic = eventually("a topic", || client.try_create("orders", PARTITIONS).ok());
    cluster.write(&topic, "still there");
    assert!(cluster.log(1).lines().count() < 100, "the lines about bad requests are limited");
}

#[test]
#[ignore = "takes seconds"]
fn nodes_replicate_through_tls_and_short_sessions_and_one_with_a_wrong_password_stays_out() {
    let mut cluster = Cluster::new();
    let authority = Authority::new("ca");
    let keys = cluster.dir.write("node.pem", authority.issue("node", 2100));
    let trusted = cluster.dir.write("ca.pem", authority.pem());
    let peers = [(); 3].map(|()| free_ports(1));
    let start = |cluster: &mut Cluster, id: u16, password: &str| {
        let login = format!(
            "plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
             required username=node password={password} user_node=right;"
        );
        cluster.listen =
            Some(format!("PLAINTEXT://{},PEERS://{}", cluster.address(id), peers[id as usize - 1]));
        cluster.settings = vec![
            "listener.security.protocol.map=PEERS:SASL_SSL,CONTROLLER:SASL_SSL".into(),
            "inter.broker.listener.name=PEERS".into(),
            format!("ssl.keystore.location={}", keys.display()),
            format!("ssl.truststore.location={}", trusted.display()),
            "sasl.enabled.mechanisms=PLAIN".into(),
            "sasl.mechanism.inter.broker.protocol=PLAIN".into(),
            "sasl.mechanism.controller.protocol=PLAIN".into(),
            format!("listener.name.peers.{login}"),
            format!("listener.name.controller.{login}"),
            "connections.max.reauth.ms=2000".into(),
            "share.coordinator.state.topic.num.partitions=3".into(),
        ];
        cluster.spawn("--metrics open", id, &[1, 2, 3]);
    };
    for id in 1..=3 {
        start(&mut cluster, id, "right");
    }
    cluster.await_healthy(3);
    let topic = cluster.client(1).create("orders", PARTITIONS);
    cluster.write(&topic, "first");
    // The group's coordinator has to ask the other nodes for the ends of their partitions.
    let commit = |id| commit_all(&mut cluster.client(id), "g", "orders", 3, 0);
    eventually("a commit", || (1..=3).any(commit).then_some(()));
    cluster.await_lag(cluster.records(&topic));
    let nodes = [1, 2, 3].map(|id| cluster.address(id));
    crate::share_groups::await_lag_on_all(&nodes, "orders", cluster.records(&topic).into());
    cluster.kill(3);
    start(&mut cluster, 3, "wrong");
    eventually("the reason", || cluster.log(3).contains("login with PLAIN failed").then_some(()));
    cluster.kill(3);
    // Every session ends at least once during this time.
    std::thread::sleep(std::time::Duration::from_millis(2500));
    cluster.write(&topic, "second");
    start(&mut cluster, 3, "right");
    cluster.await_healthy(3);
    cluster.kill(1);
    cluster.assert_holds(&topic, &["first", "second"]);
    // The consumer group and the share group each lag by all records.
    cluster.await_lag(2 * cluster.records(&topic));
}

#[test]
#[ignore = "takes seconds"]
fn the_commands_follow_leaders_and_coordinators_and_say_what_is_wrong() {
    let mut cluster = Cluster::of_three();
    let cli = Cli(format!("{},{}", cluster.address(1), cluster.address(2)));
    cli.out("topic create --topic t --partitions 3 --config min.insync.replicas=2");
    cli.out("topic create --topic single --partitions 3 --replication-factor 1");
    let write = |value: &str| {
        for index in 0..3 {
            cli.feed(
                &format!("produce --topic t --partition {index} --timeout 60"),
                value.as_bytes(),
            );
        }
    };
    write("before");
    let groups = ["a", "b", "c", "d", "e", "f"];
    for group in groups {
        cli.out(&format!("group reset --group {group} --topic t --to-latest --yes"));
    }
    let mut follower = cli.follow("consume --topic t --follow --timeout 60");
    assert_eq!([(); 3].map(|()| follower.line()), ["before"; 3]);
    cluster.kill(1);
    write("after");
    assert_eq!([(); 3].map(|()| follower.line()), ["after"; 3]);
    for group in groups {
        let described = cli.out(&format!("group describe --group {group}"));
        assert!(described.contains("lag 3\n"), "{described}");
    }
    let (code, out, err) = cli.run("topic describe --topic t --topic single --unhealthy", b"");
    assert!(code == 1 && err.contains("1 offline, 3 under-replicated"), "{out}{err}");
    assert!(out.contains("read or write it. Broker 1 is stopped"), "{out}");
    let (code, _, err) = cli.run("consume --topic single --timeout 2", b"");
    assert!(code == 8 && err.contains("has no leader"), "{code}: {err}");
}
