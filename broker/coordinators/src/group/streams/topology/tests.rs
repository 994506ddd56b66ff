//! Examples of topologies with the answers of Kafka 4.3, and random topologies.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::streams_group_heartbeat::{CopartitionGroup, KeyValue};

use super::check::NAMES_MAX;
use super::*;
use crate::group::tests::TestTopics;

/// Builds subtopologies "0", "1" and so on from words: `a` is a source topic, `<r` a repartition
/// topic to read, `<r:3` one with three partitions, `>r` one to write, and `+c` a changelog topic.
/// The word `=` copartitions the inputs that come before it.
fn request<T: AsRef<str>>(subtopologies: &[T]) -> RequestTopology {
    let internal = |word: &str| {
        let (name, partitions) = word.split_once(':').unwrap_or((word, "0"));
        let partitions = partitions.parse().unwrap();
        TopicInfo { name: name.to_owned(), partitions, ..TopicInfo::default() }
    };
    let subtopologies = subtopologies.iter().enumerate().map(|(id, words)| {
        let mut it = Subtopology { subtopology_id: id.to_string(), ..Subtopology::default() };
        for word in words.as_ref().split_whitespace() {
            match word.split_at_checked(1).unwrap() {
                ("<", topic) => it.repartition_source_topics.push(internal(topic)),
                (">", topic) => it.repartition_sink_topics.push(topic.to_owned()),
                ("+", topic) => it.state_changelog_topics.push(internal(topic)),
                ("=", _) => it.copartition_groups.push(CopartitionGroup {
                    source_topics: (0..it.source_topics.len() as i16).collect(),
                    source_topic_regex: Vec::new(),
                    repartition_source_topics: (0..it.repartition_source_topics.len() as i16)
                        .collect(),
                }),
                _ => it.source_topics.push(word.to_owned()),
            }
        }
        it
    });
    RequestTopology { epoch: 0, subtopologies: subtopologies.collect() }
}

fn topology<T: AsRef<str>>(subtopologies: &[T]) -> Topology {
    Topology::from_request(&request(subtopologies))
}

fn waiting(topology: &Topology, topics: &TestTopics) -> TopologyNotReady {
    match topology.configure(topics).unwrap() {
        ConfiguredTopology::Waiting(waiting) => waiting,
        ready => panic!("{ready:?}"),
    }
}

/// The topics to create when `a` has 2 partitions, `b` 5 and `c` 2.
fn to_create<T: AsRef<str>>(subtopologies: &[T]) -> String {
    let create =
        waiting(&topology(subtopologies), &TestTopics::of(&[("a", 2), ("b", 5), ("c", 2)])).create;
    let counts: Vec<_> =
        create.iter().map(|it| format!("{}:{}", it.name, it.num_partitions)).collect();
    counts.join(" ")
}

fn refusal(request: &RequestTopology) -> String {
    let error = check_names(request).and_then(|()| check(request)).unwrap_err();
    assert_eq!(error.code, ErrorCode::StreamsInvalidTopology);
    error.message
}

#[test]
fn a_topology_waits_for_its_topics_and_then_has_tasks() {
    let mut request = request(&["a b >r", "<r +log"]);
    let log = &mut request.subtopologies[1].state_changelog_topics[0];
    log.replication_factor = 2;
    log.topic_configs.push(KeyValue { key: "cleanup.policy".into(), value: "compact".into() });
    let topology = Topology::from_request(&request);
    let mut topics = TestTopics::of(&[]);
    assert_eq!(topology.metadata_hash(&topics), 0);
    let status = waiting(&topology, &topics);
    assert_eq!((status.status_code, &*status.detail), (1, "Source topics a, b are missing."));
    topics.create("a", 2);
    topics.create("b", 3);
    let status = waiting(&topology, &topics);
    assert_eq!((status.status_code, &*status.detail), (3, "Internal topics are missing: log, r"));
    let [log, r] = &status.create[..] else { panic!("{status:?}") };
    assert_eq!((log.num_partitions, log.replication_factor, r.replication_factor), (3, 2, -1));
    assert_eq!(log.configs[0].value.as_deref(), Some("compact"));
    let hash = topology.metadata_hash(&topics);
    topics.create("other", 1);
    assert_eq!(topology.metadata_hash(&topics), hash);
    topics.create("r", 3);
    topics.create("log", 3);
    assert_ne!(topology.metadata_hash(&topics), hash);
    let ready = topology.configure(&topics).unwrap();
    let tasks: Vec<_> = ready.tasks().unwrap().values().map(|it| (it.tasks, it.stateful)).collect();
    assert_eq!(tasks, [(3, false), (3, true)]);
    let described = |configured| {
        topology.describe(configured).subtopologies.unwrap()[1].state_changelog_topics[0].partitions
    };
    assert_eq!((described(None), described(Some(&ready))), (0, 3));
    topics.create("b", 4);
    let status = waiting(&topology, &topics);
    let detail = "Existing topic r has different number of partitions: expected 4, found 3";
    assert_eq!((status.status_code, &*status.detail), (2, detail));
}

#[test]
fn a_status_names_three_missing_topics() {
    let status = waiting(&topology(&["e d c", "b a e"]), &TestTopics::of(&[]));
    assert_eq!(status.detail, "Source topics a, b, c and 2 additional topics are missing.");
}

#[test]
fn counts_flow_downstream() {
    assert_eq!(to_create(&["<s +log", "<r >s", "a b >r"]), "log:5 r:5 s:5");
    assert_eq!(to_create(&["a >r", "<r:7 >s", "<s c +log"]), "log:7 r:7 s:7");
    assert_eq!(to_create(&["a <s >r", "<r >s"]), "r:2 s:2");
}

#[test]
fn a_writer_decides_with_the_inputs_that_kafka_knows_at_that_time() {
    assert_eq!(to_create(&["b >r", "a <r >s", "<s"]), "r:5 s:5");
    assert_eq!(to_create(&["a <r >s", "b >r", "<s"]), "r:5 s:2");
    // Java's hash map puts "11" between "0" and "1".
    let mut twelve = ["c"; 12];
    twelve[1] = "a <r >s";
    twelve[2] = "<s";
    twelve[11] = "b >r";
    assert_eq!(to_create(&twelve), "r:5 s:5");
}

#[test]
fn copartitioned_topics_get_one_count() {
    assert_eq!(to_create(&["b >r", "a c <r = +log"]), "log:2 r:2");
    assert_eq!(to_create(&["a >r", "b >s", "<r <s ="]), "r:5 s:5");
    assert_eq!(to_create(&["a >r", "b >s", "<r:3 <s ="]), "r:3 s:3");
    assert_eq!(to_create(&["a >r >s >t", "<r <s =", "<t:7"]), "r:7 s:7 t:7");
    // Kafka refuses this one, because it compares t with u.
    assert_eq!(to_create(&["a >r >s", "<r <s =", "<t:7", "<u:8"]), "r:2 s:2 t:7 u:8");
}

#[test]
fn topics_that_cannot_be_copartitioned_are_reported() {
    let detail = |subtopologies: &[&str]| {
        let status = waiting(&topology(subtopologies), &TestTopics::of(&[("a", 2), ("b", 5)]));
        assert_eq!((status.status_code, status.create.len()), (2, 0));
        status.detail
    };
    let unequal = "Following topics do not have the same number of partitions:";
    assert_eq!(detail(&["b a ="]), format!("{unequal} [{{a=2, b=5}}]"));
    assert_eq!(detail(&["<r:3 <s:4 ="]), format!("{unequal} [{{r=3, s=4}}]"));
    assert_eq!(
        detail(&["a <r:3 ="]),
        "Number of partitions [3] of repartition topic [r] doesn't match number of partitions [2] \
         of the source topic."
    );
}

#[test]
fn invalid_topologies_get_precise_errors() {
    let cases: [(&[&str], &str); 10] = [
        (&["__consumer_offsets a/b"], "Use of Kafka internal topics __consumer_offsets in a"),
        (&["a/b >.. +c"], "Topic names a/b,.. are not valid topic names."),
        (
            &["a +c:2"],
            "Changelog topic c must have an undefined partition count, but it is set to 2.",
        ),
        (&["<r >s", "<s >r"], "There may be loops"),
        (&["a", "<r"], "never used as a sink topic"),
        (&["a", "+c"], "No source topics found for subtopology 1"),
        (&["a +c +c"], "Subtopology 0 defines the internal topic c more than once."),
        (&["a b a"], "Topic a is read more than once."),
        (&["a >r", "<r", "<r"], "Topic r is read more than once."),
        (&["<r:-1"], "Subtopology 0 gives topic r a negative partition count."),
    ];
    for (subtopologies, expected) in cases {
        let message = refusal(&request(subtopologies));
        assert!(message.contains(expected), "{message}");
    }
    let damaged = |damage: fn(&mut RequestTopology)| {
        let mut request = request(&["a = +c", "b"]);
        damage(&mut request);
        refusal(&request)
    };
    assert!(damaged(|it| it.epoch = -1).contains("non-negative"));
    assert!(
        damaged(|it| it.subtopologies[1].subtopology_id = "0".into()).contains("more than once")
    );
    assert!(
        damaged(|it| it.subtopologies[1].subtopology_id = "é".repeat(200)).contains("an id of")
    );
    let message = damaged(|it| it.subtopologies[0].copartition_groups[0].source_topics.push(1));
    assert!(message.contains("no source topic with the index 1"), "{message}");
    let message = damaged(|it| {
        it.subtopologies[0].state_changelog_topics[0].topic_configs = vec![KeyValue::default(); 2];
    });
    assert!(message.contains("more than once for topic c"), "{message}");
}

#[test]
fn regular_expressions_are_not_supported() {
    let mut request = request(&[""]);
    request.subtopologies[0].source_topic_regex.push("a.*".to_owned());
    assert_eq!(check(&request).unwrap_err().code, ErrorCode::InvalidRequest);
}

#[test]
fn sizes_are_bounded() {
    assert!(refusal(&request(&["a ".repeat(NAMES_MAX + 1)])).contains("more than 20000"));
    let with_groups = |count| {
        let mut request = request(&["a"]);
        request.subtopologies[0].copartition_groups = vec![CopartitionGroup::default(); count];
        refusal(&request)
    };
    assert!(with_groups(NAMES_MAX + 1).contains("copartition groups"));
    assert!(with_groups(1_000).contains("to be stored"));
    let names: String = (0..100).map(|n| format!("{n}{} ", "?".repeat(1_000))).collect();
    assert!(refusal(&request(&[names])).len() < 6_000);
    let error =
        topology(&["<r:2147483647", "<s:2147483647"]).configure(&TestTopics::of(&[])).unwrap_err();
    assert_eq!(error.message, "The topology has 4294967294 tasks. The limit is 100000.");
    // Kafka needs a pass over all subtopologies for almost each link of this chain.
    let mut chain: Vec<String> = (0..2_000).map(|n| format!("<r{} >r{n}", n + 1)).collect();
    chain.push("b >r2000".to_owned());
    assert!(to_create(&chain).starts_with("r1:5 r10:5"));
}

#[test]
fn the_order_of_subtopologies_does_not_count() {
    let mut request = request(&["a >r", "<r +log"]);
    let first = Topology::from_request(&request);
    request.subtopologies.reverse();
    assert_eq!(first, Topology::from_request(&request));
    assert_ne!(first, topology(&["a >r", "<r"]));
    assert_eq!(first.required_topics().collect::<Vec<_>>(), ["a", "log", "r"]);
    assert_eq!(
        ["a", "r", "log"].map(|it| first.subtopology_reading(it)),
        [Some("0"), Some("1"), None]
    );
    assert_eq!(first.input_topics("1").collect::<Vec<_>>(), ["r"]);
}

/// A topology of few names, so that topics have several roles.
fn random_request(random: &mut fastrand::Rng) -> RequestTopology {
    const WORDS: [&str; 18] = [
        "a", "a", "b", "c", "r", "<r", "<s", "<t", "<r:3", "<s:2", ">r", ">s", ">t", "+log", "+a",
        "+t", "=", "=",
    ];
    let mut subtopologies = Vec::new();
    for _ in 0..random.usize(0..5) {
        let words: Vec<_> = (0..random.usize(1..6)).map(|_| WORDS[random.usize(..18)]).collect();
        subtopologies.push(words.join(" "));
    }
    let mut request = request(&subtopologies);
    for group in request.subtopologies.iter_mut().flat_map(|it| &mut it.copartition_groups) {
        if random.u8(..20) == 0 {
            group.repartition_source_topics.push(random.i16(-2..3));
        }
    }
    request
}

#[test]
fn random_topologies_are_refused_or_get_what_they_ask_for() {
    let mut ready = 0;
    for seed in 0..3_000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let request = random_request(&mut random);
        let topology = Topology::from_request(&request);
        let mut topics = TestTopics::of(&[("a", 2), ("b", random.i32(1..4)), ("c", 2)]);
        let first = topology.configure(&topics);
        if let Err(error) = &first {
            assert_eq!(check(&request).as_ref(), Err(error), "seed {seed}");
        }
        if let Ok(ConfiguredTopology::Waiting(waiting)) = first {
            for it in &waiting.create {
                topics.create(&it.name, it.num_partitions);
            }
        }
        let Ok(configured) = topology.configure(&topics) else { continue };
        let Some(tasks) = configured.tasks() else {
            assert!(waiting(&topology, &topics).create.is_empty(), "seed {seed}");
            continue;
        };
        ready += 1;
        assert!(
            topology.required_topics().all(|name| topics.by_name.contains_key(name)),
            "seed {seed}"
        );
        for (id, count) in tasks {
            let most = topology.input_topics(id).map(|name| topics.by_name[name].1).max();
            assert_eq!(Some(count.tasks), most, "seed {seed}");
        }
    }
    assert!(ready > 300, "only {ready} topologies were ready");
}
