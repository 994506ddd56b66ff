//! The bucket of tiered storage: a directory, who owns it, its janitor, and the topic settings.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::sync::Arc;

use ringlog_bucket::{BucketStore, ask};
use ringlog_partition::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, ObjectVersion, PutCondition,
};
use ringlog_partition::tier::manifest;
use ringlog_partition::tier::owner::{BucketOwner, OWNER_KEY};
use ringlog_wire::ErrorCode;

use crate::common::cli::{outputs, ringlog};
use crate::common::client::Topic;
use crate::common::process::{Launch, Process};
use crate::common::records::batch_at;
use crate::common::{Client, Dir, eventually, now_ms};
use crate::configs::{alter, set};
use crate::deleting::create_with;

const TOPIC: i8 = 2;

fn url(dir: &Dir) -> String {
    format!("file://{}", dir.path().display())
}

fn open(dir: &Dir) -> Arc<dyn BucketStore> {
    ringlog_bucket::open(&url(dir), &BTreeMap::new()).unwrap()
}

fn list(store: &dyn BucketStore, prefix: &str) -> Vec<String> {
    let mut names = ask(store, BucketRequest::List { prefix: prefix.into() }).unwrap().into_names();
    names.sort();
    names
}

fn put_if(key: &str, text: &str, condition: PutCondition) -> BucketRequest {
    BucketRequest::Put { key: key.into(), bytes: text.into(), condition }
}

#[test]
fn a_directory_behaves_as_a_bucket() {
    let dir = Dir::empty();
    let store = &*open(&dir);
    fs::create_dir_all(dir.path().join(".ringlog/temp").join("0f".repeat(16))).unwrap();
    fs::create_dir_all(dir.path().join("empty/too")).unwrap();
    for key in ["a/b/c/1", "a/b/c/2", "a/b/d", "e"] {
        ask(store, put_if(key, "0123456789", PutCondition::Absent)).unwrap();
    }
    assert_eq!([list(store, ""), list(store, "a/b/")], [["a/", "e"], ["c/", "d"]]);
    for (range, expected) in [(2..4, "23"), (8..99, "89"), (50..99, "")] {
        let response = ask(store, BucketRequest::Get { key: "e".into(), range: Some(range) });
        assert!(
            matches!(response, Ok(BucketResponse::Object(bytes, _)) if bytes == expected.as_bytes())
        );
    }
    let unchanged = PutCondition::Unchanged(ObjectVersion::of(b"0123456789"));
    for request in [put_if("e", "", PutCondition::Absent), put_if("f/g", "", unchanged)] {
        assert_eq!(ask(store, request), Err(BucketError::ConditionFailed));
    }
    assert!(matches!(ask(store, BucketRequest::get("a/../e".into())), Err(BucketError::Failed(_))));
    for _ in 0..2 {
        ask(store, BucketRequest::DeleteAll { prefix: "a/b/c/".into() }).unwrap();
        ask(store, BucketRequest::Delete { key: "a/b/d".into() }).unwrap();
    }
    assert_eq!(ask(store, BucketRequest::get("a/b/d".into())), Err(BucketError::NotFound));
    assert!(!dir.path().join("a").exists() && !dir.path().join("f").exists());
    assert_eq!(fs::read_dir(dir.path().join(".ringlog/temp")).unwrap().count(), 0);

    fs::remove_dir_all(dir.path()).unwrap();
    let root = BucketRequest::List { prefix: String::new() };
    for request in
        [BucketRequest::get("e".into()), BucketRequest::put("e".into(), Vec::new()), root]
    {
        let error = ask(store, request).unwrap_err().to_string();
        assert!(error.contains("does not exist; create or mount it"), "{error}");
    }
}

#[test]
fn a_directory_is_closed_to_other_users_and_follows_no_link_to_a_folder() {
    let dir = Dir::empty();
    let outside = Dir::empty();
    let store = &*open(&dir);
    let temp = dir.path().join(".ringlog/temp");
    fs::create_dir_all(&temp).unwrap();
    fs::write(temp.join("not-ours"), "").unwrap();
    ask(store, BucketRequest::put("a/b".into(), Vec::new())).unwrap();
    for name in ["a", "a/b", ".ringlog/names.lock"] {
        assert_eq!(fs::metadata(dir.path().join(name)).unwrap().mode() & 0o7, 0, "{name}");
    }
    fs::remove_file(temp.join("not-ours")).expect("the put has left it alone");

    let name = "0f".repeat(16);
    fs::write(outside.path().join(&name), "kept").unwrap();
    let refused = |request| {
        let error = ask(store, request).unwrap_err().to_string();
        assert!(error.contains("is a symbolic link"), "{error}");
    };
    symlink(outside.path(), dir.path().join("link")).unwrap();
    refused(BucketRequest::put(format!("link/{name}"), Vec::new()));
    refused(BucketRequest::Delete { key: format!("link/{name}") });
    ask(store, BucketRequest::DeleteAll { prefix: "link/".into() }).unwrap();
    fs::remove_dir(&temp).unwrap();
    symlink(outside.path(), &temp).unwrap();
    refused(BucketRequest::put("c".into(), Vec::new()));
    assert_eq!(fs::read(outside.path().join(&name)).unwrap(), b"kept");
}

#[test]
fn racing_conditional_puts_to_a_directory_lose_no_update() {
    let dir = Dir::empty();
    ask(&*open(&dir), put_if("n", "", PutCondition::Absent)).unwrap();
    let append = |store: &dyn BucketStore| loop {
        let Ok(BucketResponse::Object(bytes, version)) = ask(store, BucketRequest::get("n".into()))
        else {
            panic!("the object exists")
        };
        match ask(
            store,
            put_if("n", &"x".repeat(bytes.len() + 1), PutCondition::Unchanged(version)),
        ) {
            Err(BucketError::ConditionFailed) => {}
            response => break response.unwrap(),
        }
    };
    std::thread::scope(|scope| {
        for store in [(); 4].map(|()| open(&dir)) {
            scope.spawn(move || (0..10).for_each(|_| drop(append(&*store))));
        }
    });
    assert_eq!(fs::read(dir.path().join("n")).unwrap().len(), 40);
}

fn start(bucket: &Dir) -> Process {
    let flags = "--shards 2 --memory 128M --cluster-id 4L6g3nShT-eMCtK--X86sw \
                 --set remote.log.manager.task.interval.ms=50";
    let environment = vec![("RINGLOG_REMOTE_STORAGE", url(bucket))];
    Launch { flags, environment, ..Launch::default() }.start()
}

fn await_health(broker: &Process, words: &str) {
    eventually(words, || broker.get("/health").1.contains(words).then_some(()));
}

/// Creates a tiered topic with 3 sealed segments.
fn fill(client: &mut Client, name: &str) -> Topic {
    let settings = [("remote.storage.enable", "true"), ("internal.segment.bytes", "16384")];
    let topic = create_with(client, name, &settings);
    append_segments(client, &topic);
    topic
}

fn append_segments(client: &mut Client, topic: &Topic) {
    for _ in 0..4 {
        client.append(topic, 0, batch_at(now_ms(), &[&[0; 10_000]]));
    }
}

fn await_entries(store: &dyn BucketStore, topic: &Topic, count: usize) {
    let has_count = || (list(store, &format!("{}/0/", topic.id)).len() == count).then_some(());
    eventually(&format!("{count} entries of {}", topic.name), has_count);
}

#[test]
fn the_objects_of_deleted_and_untiered_topics_are_removed() {
    let dir = Dir::empty();
    let broker = start(&dir);
    let store = &*open(&dir);
    let client = &mut broker.client();
    let topics = ["deleted", "untiered", "kept"].map(|name| fill(client, name));
    for topic in &topics {
        await_entries(store, topic, 4);
    }
    let [deleted, untiered, kept] = &topics;

    for change in ["remote.storage.enable=false", "-remote.storage.enable"] {
        let (code, message) = alter(client, TOPIC, "untiered", &[change]);
        assert_eq!(code, ErrorCode::InvalidConfig);
        assert!(message.unwrap().starts_with("It is invalid to disable remote storage"));
    }
    let off = ["remote.storage.enable=false", "remote.log.delete.on.disable=true"];
    set(client, TOPIC, "untiered", &off);
    client.delete("deleted");
    await_entries(store, deleted, 0);
    await_entries(store, untiered, 1);
    set(client, TOPIC, "untiered", &["remote.storage.enable=true"]);
    await_entries(store, untiered, 4);
    await_entries(store, kept, 4);

    let metrics = broker.metrics();
    assert!(metrics.sum("ringlog_bucket_sent_bytes_total", &[]) > 90_000.0);
    assert!(metrics.sum("ringlog_bucket_requests_total", &[("kind", "delete")]) >= 7.0);
    assert_eq!(metrics.sum("ringlog_bucket_usable", &[]), 1.0);
}

fn check(bucket: &Dir) -> String {
    let data = Dir::fresh();
    let mut command = ringlog("check --remote-storage");
    let (_, output, _) = outputs(command.args([&url(bucket), "--data-dir"]).arg(data.path()));
    output.lines().find(|line| line.contains(" bucket: ")).expect("a line").to_string()
}

#[test]
fn a_broker_waits_for_its_bucket_and_leaves_that_of_another_cluster_alone() {
    let dir = Dir::fresh();
    let broker = start(&dir);
    let store = &*open(&dir);
    let topic = fill(&mut broker.client(), "t");
    await_health(&broker, "does not exist; create or mount it");
    assert!(check(&dir).starts_with("FATAL"));
    fs::create_dir_all(dir.path()).unwrap();
    await_entries(store, &topic, 4);
    assert!(check(&dir).contains("belongs to the cluster 4L6g3nShT-eMCtK--X86sw"));
    assert!(check(&Dir::empty()).starts_with("ok "));

    // This cluster has the same id and none of the topics.
    await_health(&start(&dir), "belongs to an earlier cluster with the same id");
    let owner = BucketOwner { cluster_id: "new".into(), generation: 2 };
    ask(store, BucketRequest::put(OWNER_KEY.into(), manifest::encode(&owner))).unwrap();
    await_health(&broker, "belongs to the cluster new, which was restored from it");
    assert_eq!(broker.lines_with("which was restored from it").len(), 1);
    append_segments(&mut broker.client(), &topic);
    await_entries(store, &topic, 4);
}
