//! Loses clusters of `ringlog` processes, and restores them from a directory as
//! `docs/operating/restore.md` says. `ringlog log verify` looks at the same buckets.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use ringlog_client::requests;
use ringlog_partition::tier::backup::{Backup, METADATA_KEY};
use ringlog_partition::tier::manifest;
use ringlog_partition::tier::manifest::Manifest;
use ringlog_testkit::http;
use ringlog_wire::api::init_producer_id::{self, InitProducerIdRequest, InitProducerIdResponse};
use ringlog_wire::api::offset_fetch::{self, OffsetFetchResponse};

use crate::common::cli::{Cli, Printed, printed, ringlog};
use crate::common::client::Topic;
use crate::common::cluster::Cluster;
use crate::common::records::{batch_at, read};
use crate::common::{Dir, TIMEOUT, eventually, now_ms};
use crate::configs::{BROKER, set};
use crate::monitoring::commit_all;
use crate::registry::{fixed, register};

/// Each segment holds one record, so the bucket gets all records of a partition but the last.
const TIERED: &str = "--config remote.storage.enable=true --config internal.segment.bytes=4096";
const VALUE_BYTES: usize = 3000;

/// A directory that serves as a bucket.
struct Bucket(Dir);

impl Bucket {
    fn new() -> Bucket {
        Bucket(Dir::empty())
    }

    fn url(&self) -> String {
        format!("file://{}", self.0.path().display())
    }

    fn path(&self, key: &str) -> PathBuf {
        self.0.path().join(key)
    }

    fn backup(&self, key: &str) -> Option<Backup> {
        Backup::decode(&fs::read(self.path(key)).ok()?)
    }

    fn manifest(&self, topic: &Topic, index: i32) -> Option<Manifest> {
        manifest::decode(&fs::read(self.path(&format!("{}/{index}/manifest", topic.id))).ok()?)
    }

    fn await_end(&self, topic: &Topic, index: i32, end: i64) {
        eventually("the upload", || self.manifest(topic, index).filter(|it| it.end_offset == end));
    }

    /// Waits until the backups have this topic, and `commits` offsets that are all at `offset`.
    fn await_backups(&self, topic: &str, commits: usize, offset: i64) {
        eventually("the backups", || {
            let image = self.backup(METADATA_KEY)?.image().unwrap();
            image.topic_named(topic).and(image.topic_named("__consumer_offsets"))?;
            let [first, second] = ["offsets/0", "offsets/1"].map(|key| self.backup(key)?.offsets());
            let offsets = first?.into_iter().chain(second?).flat_map(|it| it.partitions);
            offsets.map(|(_, offset, _)| offset).eq(vec![offset; commits]).then_some(())
        });
    }

    /// The content of each object, without the files that the store keeps for itself.
    fn objects(&self) -> BTreeMap<String, Vec<u8>> {
        let keys = self.0.files().into_iter().filter(|(key, _)| !key.starts_with(".ringlog"));
        keys.map(|(key, _)| (key.clone(), fs::read(self.path(&key)).unwrap())).collect()
    }

    fn verify(&self) -> Printed {
        printed(ringlog("log verify").arg(self.url()))
    }
}

#[track_caller]
fn assert_told(printed: Printed, expected_code: i32, expected: &[&str]) {
    let Printed { code, text } = printed;
    assert!(code == expected_code && expected.iter().all(|it| text.contains(it)), "{code}: {text}");
}

/// The nodes of one cluster. Dropping them kills them and deletes their data directories.
struct Nodes {
    ids: Vec<u16>,
    cluster: Cluster,
}

impl Nodes {
    fn new(bucket: &Bucket, ids: &[u16]) -> Nodes {
        let mut cluster = Cluster::new();
        cluster.retention = "--set log.retention.hours=-1";
        cluster.settings = vec![
            format!("ringlog.remote.storage={}", bucket.url()),
            "remote.log.manager.task.interval.ms=100".into(),
            "offsets.topic.num.partitions=2".into(),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".into(),
            "super.users=User:ANONYMOUS".into(),
        ];
        Nodes { ids: ids.to_vec(), cluster }
    }

    /// The ids for `--voters`, which a single node does not have.
    fn voters(&self) -> Vec<u16> {
        if self.ids.len() > 1 { self.ids.clone() } else { Vec::new() }
    }

    /// `ringlog` with these first words and a node's options.
    fn command(&self, words: &str, id: u16) -> Command {
        self.cluster.command(words, id, &self.voters())
    }

    fn restore(&self, flags: &str) -> Printed {
        printed(&mut self.command(&format!("restore {flags}"), self.ids[0]))
    }

    /// Starts the nodes, the first of them last, and waits until their cluster is healthy.
    fn start(mut self) -> Nodes {
        for &id in self.ids.iter().rev() {
            self.cluster.start(id, &self.voters());
        }
        let brokers = self.ids.len();
        let seconds = TIMEOUT.as_secs();
        self.cluster.expect(&format!("status --brokers {brokers} --wait {seconds}"), "is healthy");
        self
    }

    fn cli(&self) -> Cli {
        self.cluster.cli(self.ids[0])
    }

    fn get(&self, path: &str) -> String {
        http::get(self.cluster.http_address(self.ids[0]), path).unwrap().1
    }

    fn create(&self, name: &str, flags: &str) -> Topic {
        self.cli().out(&format!("topic create --topic {name} {flags}"));
        let described = self.cli().out(&format!("topic describe --topic {name}"));
        let id = described.split_whitespace().nth(3).and_then(|id| id.parse().ok());
        Topic { name: name.into(), id: id.expect("the topic's id") }
    }

    /// Writes one large record for each letter. Returns the offset of the last.
    fn write(&self, topic: &Topic, index: i32, letters: &str) -> i64 {
        let write = |letter| {
            self.cluster.on_any("a write", |client| {
                let records = batch_at(now_ms(), &[&[letter; VALUE_BYTES]]);
                let response = client.produce(topic, index, records);
                response.error_code.is_none().then_some(response.base_offset)
            })
        };
        Vec::from_iter(letters.bytes().map(write)).pop().expect("a letter")
    }

    /// The letters of all records of a partition.
    fn read(&self, topic: &Topic, index: i32) -> String {
        let mut letters = String::new();
        loop {
            let offset = letters.len() as i64;
            let records = self.cluster.on_any("a fetch", |client| {
                let fetched = client.fetch(topic, index, offset);
                let records = read(&fetched.records.unwrap_or_default());
                let is_final = !records.is_empty() || fetched.high_watermark == offset;
                (fetched.error_code.is_none() && is_final).then_some(records)
            });
            if records.is_empty() {
                return letters;
            }
            letters.extend(records.iter().map(|record| char::from(record.value[0])));
        }
    }

    fn commit(&self, group: &str, topic: &str, partitions: i32, offset: i64) {
        self.cluster.on_any("a commit", |it| {
            commit_all(it, group, topic, partitions, offset).then_some(())
        });
    }

    /// The offsets of a group in the first answer that is no error, by topic and partition.
    fn committed(&self, group: &str) -> Vec<i64> {
        let request = requests::offset_fetch(group);
        self.cluster.on_any("the committed offsets", |client| {
            let told: OffsetFetchResponse = client.call(&offset_fetch::API, 5, &request);
            let partitions = told.topics.iter().flat_map(|topic| &topic.partitions);
            told.error_code.is_none().then(|| partitions.map(|it| it.committed_offset).collect())
        })
    }

    fn new_producer_id(&self) -> i64 {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        self.cluster.on_any("a producer id", |client| {
            let told: InitProducerIdResponse = client.call(&init_producer_id::API, 1, &request);
            told.error_code.is_none().then_some(told.producer_id)
        })
    }

    /// What the commands list of ACLs, users, quotas, and the ids and settings of the topics.
    fn definitions(&self) -> String {
        let topic = |name| {
            let described = self.cli().out(&format!("topic describe --topic {name}"));
            let lines =
                described.lines().enumerate().filter(|(at, it)| *at == 0 || it.contains('='));
            Vec::from_iter(lines.map(|(_, line)| line)).join("\n")
        };
        let lists = ["acl list", "user list", "quota list"].map(|words| self.cli().out(words));
        lists.concat() + &["orders", "local"].map(topic).concat()
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_node_is_restored_beside_its_running_predecessor_and_then_once_more() {
    let bucket = Bucket::new();
    let old = Nodes::new(&bucket, &[1]).start();
    let cli = old.cli();
    cli.out("acl add --allow-principal User:alice --producer --topic orders");
    cli.feed("user add alice", b"a long password\n");
    cli.out("quota set --user alice producer_byte_rate=1000000");
    let orders = old.create("orders", &format!("--partitions 2 {TIERED}"));
    let local = old.create("local", "--config max.message.bytes=5000");
    old.write(&orders, 0, "abcd");
    old.write(&orders, 1, "ef");
    old.write(&local, 0, "gh");
    old.commit("billing", "orders", 2, 2);
    old.commit("billing", "local", 1, 2);
    let definitions = old.definitions();
    let old_producer = old.new_producer_id();
    bucket.await_end(&orders, 0, 3);
    bucket.await_end(&orders, 1, 1);
    bucket.await_backups("local", 3, 2);
    assert!(old.get("/metrics").contains("ringlog_backup_age_seconds{backup=\"metadata\"}"));
    assert_told(old.restore("--yes"), 1, &["it is not empty"]);

    let new = Nodes::new(&bucket, &[2]);
    let owner = fs::read(bucket.path("cluster")).unwrap();
    let plan =
        ["users 1, quotas 1", "groups 1", "empty: local.", "end (2).", "Nothing was changed"];
    assert_told(new.restore(""), 9, &plan);
    let old_id = bucket.backup(METADATA_KEY).unwrap().head.cluster_id;
    assert_told(new.restore(&format!("--yes --cluster-id {old_id}")), 1, &["needs a new one"]);
    assert_eq!(fs::read(bucket.path("cluster")).unwrap(), owner);
    assert_told(new.restore("--yes"), 0, &["Start this node."]);

    // Nothing that the old cluster does reaches the bucket any more.
    let fenced = bucket.objects();
    old.write(&orders, 0, "xyz");
    old.commit("billing", "orders", 2, 1);
    cli.out("topic delete --topic orders");
    eventually("the old cluster's notice", || {
        old.cluster.tool("status").1.contains("restored").then_some(())
    });
    assert!(bucket.objects() == fenced, "the old cluster has changed the bucket");

    let new = new.start();
    assert_eq!(new.committed("billing"), [0, 2, 1], "they are cut to the ends of the logs");
    assert_eq!(new.definitions(), definitions);
    assert_eq!([new.read(&orders, 0), new.read(&orders, 1), new.read(&local, 0)], ["abc", "e", ""]);
    assert_eq!(new.write(&orders, 0, "ijk"), 5);
    let new_producer = new.new_producer_id();
    assert!(new_producer > old_producer + 1_000_000);
    new.commit("billing", "orders", 2, 4);
    new.commit("billing", "local", 1, 4);
    bucket.await_end(&orders, 0, 5);
    bucket.await_backups("local", 3, 4);
    drop((old, new));

    // A restore that was interrupted just before its last step has to be repeated.
    let third = Nodes::new(&bucket, &[1]);
    assert_told(third.restore("--yes"), 0, &[]);
    let mark = third.cluster.data(1).join("ringlog.properties");
    fs::write(&mark, fs::read_to_string(&mark).unwrap().replace("ready", "restoring")).unwrap();
    assert_told(printed(&mut third.command("", 1)), 1, &["run `ringlog restore` again"]);
    assert_told(third.restore("--yes"), 0, &[]);
    let third = third.start();
    assert_eq!(third.committed("billing"), [0, 4, 1]);
    assert_eq!(third.read(&orders, 0), "abcij");
    assert!(third.new_producer_id() > new_producer + 1_000_000);
}

#[test]
#[ignore = "takes seconds"]
fn three_nodes_lose_their_disks_and_a_group_continues_where_it_had_committed() {
    let bucket = Bucket::new();
    let old = Nodes::new(&bucket, &[1, 2, 3]).start();
    let flags = "--partitions 3 --replication-factor 3 --config min.insync.replicas=2";
    let orders = old.create("orders", &format!("{flags} {TIERED}"));
    (0..3).for_each(|index| _ = old.write(&orders, index, "abcd"));
    old.commit("billing", "orders", 3, 2);
    for index in 0..3 {
        bucket.await_end(&orders, index, 3);
    }
    bucket.await_backups("orders", 3, 2);
    drop(old);

    let new = Nodes::new(&bucket, &[4, 5, 6]);
    assert_told(printed(&mut new.command("restore --yes", 5)), 1, &["only on node 4"]);
    assert_told(new.restore("--yes"), 0, &["replicas: 4,5,6", "the others with empty directories"]);
    let new = new.start();
    assert_eq!(new.committed("billing"), [2, 2, 2]);
    for index in 0..3 {
        assert_eq!(new.write(&orders, index, "z"), 3);
        // A follower may answer before it has learnt the new high watermark.
        eventually("the new record", || (new.read(&orders, index) == "abcz").then_some(()));
    }
    eventually("three voters", || {
        let status = new.cli().run("cluster status --json", b"").1;
        serde_json::from_str::<serde_json::Value>(&status).ok()?["quorum"]["voters"].get(2).cloned()
    });
    assert_told(bucket.verify(), 0, &["generation=2", "summary damage=0 unreadable=0"]);
}

#[test]
fn verify_finds_each_damaged_or_missing_object_and_restore_keeps_what_it_cannot_use() {
    let bucket = Bucket::new();
    let old = Nodes::new(&bucket, &[1]).start();
    let orders = old.create("orders", TIERED);
    old.write(&orders, 0, "ab");
    old.commit("billing", "orders", 1, 1);
    bucket.await_end(&orders, 0, 1);
    bucket.await_backups("orders", 1, 1);
    let early_backup = fs::read(bucket.path(METADATA_KEY)).unwrap();
    let late = old.create("late", TIERED);
    old.write(&late, 0, "cd");
    bucket.await_end(&late, 0, 1);
    drop(old);
    fs::write(bucket.path(METADATA_KEY), early_backup).unwrap();

    let orphan = bucket.path(&format!("{}/0/{:020}-0-{:016x}", orders.id, 1, 1));
    fs::create_dir(&orphan).and_then(|()| fs::write(orphan.join("0.log"), "junk")).unwrap();
    let lines =
        ["topic=\"orders\" start_offset=0 end_offset=1", "records=1 orphans=1", "it is new"];
    assert_told(bucket.verify(), 0, &lines);
    fs::remove_dir_all(orphan).unwrap();
    let is_checked = |key: &str| key != "members" && !key.starts_with(&late.id.to_string());
    for (key, bytes) in bucket.objects().into_iter().filter(|(key, _)| is_checked(key)) {
        let mut damaged = bytes.clone();
        damaged[bytes.len() / 2] ^= 1;
        fs::write(bucket.path(&key), damaged).unwrap();
        assert_told(bucket.verify(), 1, &[&key, "summary damage=1"]);
        fs::remove_file(bucket.path(&key)).unwrap();
        if !key.starts_with("offsets/") {
            assert_told(bucket.verify(), 1, &["is missing", "summary damage=1"]);
        }
        fs::write(bucket.path(&key), bytes).unwrap();
    }
    assert_told(Bucket(Dir::fresh()).verify(), 2, &["unreadable=1"]);

    let new = Nodes::new(&bucket, &[1]);
    let manifest = bucket.path(&format!("{}/0/manifest", orders.id));
    fs::remove_file(&manifest).unwrap();
    let kept = [format!("put back: {}/0/.", orders.id), format!("delete them: {}/.", late.id)];
    assert_told(new.restore("--yes"), 0, &[&kept[0], &kept[1]]);
    assert!(!manifest.exists(), "an empty manifest would make orphans of the segments");
    assert_eq!(bucket.manifest(&late, 0).unwrap().metadata_offset, i64::MAX);
    let new = new.start();
    let (code, out, _) = new.cli().run("topic describe --unhealthy --topic orders", b"");
    assert_told(Printed { code, text: out }, 1, &["offline", "/health and the log of broker 1"]);
}

#[test]
fn a_lost_folder_and_the_segments_beyond_an_old_manifest_are_named() {
    let bucket = Bucket::new();
    let old = Nodes::new(&bucket, &[1]).start();
    let orders = old.create("orders", &format!("--partitions 2 {TIERED}"));
    let folder = |index| format!("{}/{index}/", orders.id);
    old.write(&orders, 0, "ab");
    old.commit("billing", "orders", 1, 1);
    bucket.await_end(&orders, 0, 1);
    let manifest = bucket.path(&(folder(0) + "manifest"));
    let early = fs::read(&manifest).unwrap();
    old.write(&orders, 0, "c");
    bucket.await_end(&orders, 0, 2);
    bucket.await_end(&orders, 1, 0);
    bucket.await_backups("orders", 1, 1);
    drop(old);
    let new = Nodes::new(&bucket, &[1]);
    let plan = new.restore("").text;
    assert!(!plan.contains("DELETES") && !plan.contains("nothing in the bucket"), "{plan}");

    let beyond = format!("{}{}/", folder(0), bucket.manifest(&orders, 0).unwrap().recent[1].name);
    assert!(!plan.contains("missing or damaged"), "{plan}");
    let aside = bucket.path("aside");
    fs::rename(bucket.path(&beyond), &aside).unwrap();
    assert_told(new.restore(""), 9, &[&format!("missing or damaged (1 found, such as {beyond})")]);
    fs::rename(aside, bucket.path(&beyond)).unwrap();

    fs::write(manifest, early).unwrap();
    fs::remove_dir_all(bucket.path(&folder(1))).unwrap();
    let lines = ["orders-1 has nothing in the bucket", &beyond, "an old version", "damage=1"];
    assert_told(bucket.verify(), 1, &lines);
    let absent = format!("empty: orders-1 ({}).", folder(1));
    let beyond = format!(": {beyond}. The");
    assert_told(new.restore(""), 9, &[&absent, &beyond, "DELETES"]);
    let objects = bucket.objects();
    assert_told(new.restore("--yes"), 1, &[&absent, &beyond, "--accept-damage"]);
    assert!(bucket.objects() == objects, "a refused restore has changed the bucket");
    let accepted = new.restore("--yes --accept-damage");
    assert_told(accepted, 0, &[&absent, &beyond, "this restore loses data"]);
}

#[test]
fn a_restored_node_keeps_old_records_without_the_lost_nodes_settings() {
    let bucket = Bucket::new();
    let old = Nodes::new(&bucket, &[1]).start();
    let orders = old.create("orders", TIERED);
    let month_ago_ms = now_ms() - 30 * 86_400_000;
    for letter in *b"abc" {
        let records = batch_at(month_ago_ms, &[&[letter; VALUE_BYTES]]);
        old.cluster.client(1).append(&orders, 0, records);
    }
    old.commit("billing", "orders", 1, 1);
    bucket.await_end(&orders, 0, 2);
    bucket.await_backups("orders", 1, 1);
    drop(old);

    let mut new = Nodes::new(&bucket, &[2]);
    new.cluster.retention =
        "--set log.initial.task.delay.ms=0 --set log.retention.check.interval.ms=100";
    let report = new.restore("--yes");
    let new = new.start();
    // The records of this topic show when retention has run.
    let brief = new.create("brief", &format!("{TIERED} --config retention.ms=1"));
    new.write(&brief, 0, "xy");
    eventually("the retention", || bucket.manifest(&brief, 0).filter(|it| it.log_start > 0));
    assert_eq!(bucket.manifest(&orders, 0).unwrap().log_start, 0);
    assert_eq!(new.read(&orders, 0), "ab");
    assert_told(report, 0, &["- log.retention.ms=-1"]);
}

#[test]
fn schemas_come_back_and_no_id_is_given_out_twice() {
    let bucket = Bucket::new();
    let start = |mut nodes: Nodes| {
        // Only a broker without ACLs lets an anonymous client register schemas.
        nodes.cluster.settings.retain(|setting| !setting.starts_with("authorizer"));
        nodes.start()
    };
    let old = start(Nodes::new(&bucket, &[1]));
    let to_old = old.cluster.http_address(1);
    assert_eq!(register(to_old, "orders-value", &fixed("saved")), 1);
    old.create("orders", TIERED);
    old.commit("billing", "orders", 1, 0);
    bucket.await_backups("orders", 1, 0);
    let is_saved = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains("saved");
    eventually("the backup of the schemas", || bucket.objects().into_values().find(is_saved));

    let new = Nodes::new(&bucket, &[2]);
    assert_told(new.restore("--yes"), 0, &["Backup of the schemas"]);
    // This schema misses the backup, but records may carry its id.
    assert_eq!(register(to_old, "late-value", &fixed("late")), 2);
    drop(old);
    let new = start(new);
    assert!(register(new.cluster.http_address(2), "new-value", &fixed("new")) > 2);
    assert!(new.get("/schemas/ids/1").contains("saved"));
    assert!(new.get("/schemas/ids/2").contains("40403"));
    assert_told(bucket.verify(), 0, &["summary damage=0"]);
}

#[test]
fn a_dynamic_key_does_not_reach_the_bucket() {
    const KEY: &str = "listener.name.outside.ssl.keystore.key";
    let bucket = Bucket::new();
    let old = Nodes::new(&bucket, &[1]).start();
    set(&mut old.cluster.client(1), BROKER, "1", &[&format!("{KEY}=very-secret")]);
    old.create("orders", TIERED);
    old.commit("billing", "orders", 1, 0);
    bucket.await_backups("orders", 1, 0);
    drop(old);
    for (key, bytes) in bucket.objects() {
        assert!(!String::from_utf8_lossy(&bytes).contains("very-secret"), "{key} has the key");
    }
    assert_told(Nodes::new(&bucket, &[1]).restore(""), 9, &[&format!("set them again: {KEY}.")]);
}
