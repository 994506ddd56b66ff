//! Seeds in which accidents happen on both sides, before and during `ringlog mirror promote`. An
//! operator runs the real commands, and repairs more after each refusal.
//!
//! - Whenever `promote` succeeds, a reader that shares no code with the mirror finds both sides
//!   equal, apart from what the operator has left out.
//! - It succeeds at the latest when the operator has done all that the refusals ask for.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::{Admin, GroupMember, NewTopic, PartitionOffsets, requests};
use ringlog_metadata::mirror::{MirrorChange, TopicPhase};
use ringlog_shard::sim::{self, Crash};
use ringlog_simulation::seeds;
use ringlog_wire::api::delete_topics::{self, DeleteTopicsResponse};
use ringlog_wire::api::describe_acls::{self, DescribeAclsRequest, DescribeAclsResponse};
use ringlog_wire::api::describe_client_quotas::{
    self, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};
use ringlog_wire::batch::Batch;

use super::installation::{GROUP, SHARE_GROUP};
use super::source::{Release, Source};
use super::{Mirrored, TOPIC, sleep_up_to};
use crate::stories::{Setup, Story, seconds, tell_seed};

const SETTINGS: &[&str] = &[
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
    "log.cleaner.backoff.ms=1000",
    "log.retention.check.interval.ms=1000",
];
/// The accidents during a promotion begin within this time. No client can notice a later one,
/// because the source has to stand still for only a little longer.
const LATE_SPAN: Duration = Duration::from_secs(5);
/// From this attempt on, the operator repairs everything, and no accident happens.
const CAREFUL_ATTEMPT: usize = 3;
/// After this time, the coordinator has removed a silent member.
const SESSION_SPAN: Duration = Duration::from_mins(1);
/// No seed takes this long, unless `promote` waits for ever.
const SEED_SPAN_MAX: Duration = Duration::from_mins(15);

#[test]
fn whenever_promote_succeeds_both_sides_are_equal() {
    let setup = Setup { settings: SETTINGS, ..Setup::DEFAULT };
    seeds::run(seeds::fraction(1, 4), |seed| tell_seed(seed, setup, exercise));
}

/// A move in progress. Each accident that has not ended holds a clone.
#[derive(Clone)]
struct Move {
    mirrored: Rc<Mirrored>,
    /// Whether the source may lose records that it has served.
    loses_records: bool,
    /// Whether `promote` runs.
    is_late: bool,
}

async fn exercise(story: Story) {
    sim::spawn(async {
        sim::sleep(SEED_SPAN_MAX).await;
        panic!("liveness: the promotion does not end");
    });
    let mut random = sim::random();
    let release = random.pick(&[Release::Modern, Release::Modern, Release::WithoutTopicIds]);
    let source = Source::start(release, random.range(1..3) as usize);
    source.redirects.set(random.percent(10));
    source.installation().denials = Some(Vec::new());
    if random.percent(60) {
        let compaction = [("cleanup.policy", "compact,delete"), ("segment.ms", "2000")];
        source.installation().settings.extend(compaction);
    }
    let mirrored = Rc::new(Mirrored::new(story, source));
    let run = Move { mirrored, loses_records: random.percent(40), is_late: false };
    for _ in 0..random.index(30) {
        run.write();
    }
    if random.percent(10) {
        let topic = NewTopic { name: TOPIC.into(), ..NewTopic::default() };
        run.mirrored.administer(move |admin| admin.create_topic(&topic)).await.expect("a topic");
    }
    run.mirrored.create(&[]).await;

    for attempt in 0.. {
        let is_careful = attempt >= CAREFUL_ATTEMPT;
        if !is_careful {
            run.have_trial().await;
        } else if attempt > CAREFUL_ATTEMPT {
            // A trial consumer that a crash has cut off keeps its group from being deleted.
            sim::sleep(SESSION_SPAN).await;
        }
        let left_out = run.repair(attempt).await;
        if !is_careful {
            sim::spawn(Move { is_late: true, ..run.clone() }.have_late_accidents());
        }
        let line = format!("promote old --yes {left_out}");
        let mut outcome = run.mirrored.command(&line).await;
        run.await_quiet().await;
        if outcome.is_err() {
            // The command may have lost its connection, and the cluster then goes on alone.
            run.mirrored.change(MirrorChange::Resume).await;
            if run.mirrored.phase() >= Some(TopicPhase::Sealing) {
                outcome = run.mirrored.command(&line).await;
            }
        }
        match outcome {
            Ok(()) => return run.assert_equal(&left_out).await,
            Err(error) if attempt > CAREFUL_ATTEMPT => panic!("liveness: still refused: {error}"),
            Err(error) => println!("Attempt {attempt} ends with: {error}"),
        }
    }
}

impl Move {
    fn source(&self) -> &Source {
        &self.mirrored.source
    }

    async fn await_quiet(&self) {
        let have_ended = || Rc::strong_count(&self.mirrored) == 1;
        self.mirrored.story.wait_until("the accidents end", have_ended).await;
    }

    /// The time before a promotion, with accidents of all kinds. Often a check is among them, whose
    /// result the promotion must not trust for too long.
    async fn have_trial(&self) {
        let mut random = sim::random();
        for _ in 0..random.range(1..4) {
            self.have_accidents(seconds(random.range(1..8))).await;
            match random.below(8) {
                0 => self.consume_here().await,
                1..3 => self.pause().await,
                _ => _ = self.mirrored.command("check old").await,
            }
        }
        self.await_quiet().await;
    }

    async fn pause(&self) {
        self.mirrored.change(MirrorChange::Pause).await;
        self.have_accidents(seconds(4)).await;
        self.mirrored.change(MirrorChange::Resume).await;
    }

    /// A trial consumer uses the id of the source's group.
    async fn consume_here(&self) {
        let consume = |admin: &mut Admin| {
            let mut member = GroupMember::new(GROUP);
            while member.join(admin, vec![TOPIC.into()])?.is_none() {}
            member.commit(admin, &PartitionOffsets::from([((TOPIC.into(), 0), 1)]))?;
            member.leave(admin)
        };
        // A crash may get in its way.
        drop(self.mirrored.administer(consume).await);
    }

    async fn have_late_accidents(self) {
        let mut random = sim::random();
        // Among other accidents, these two would seldom be the only reason to wait.
        let end = self.source().log(0).end;
        match random.below(6) {
            0 | 1 => return self.read_without_commit().await,
            2 => return self.lose_coordinator(end).await,
            _ => self.have_accidents(LATE_SPAN.mul_f64(random.pick(&[0.1, 0.5, 1.0]))).await,
        }
        if random.percent(10) {
            self.delete_copy().await;
        }
    }

    async fn delete_copy(&self) {
        let story = &self.mirrored.story;
        if story.image().topic_named(TOPIC).is_some() {
            let request = requests::delete_topics(&[TOPIC], 5000);
            story.order::<DeleteTopicsResponse>(&delete_topics::API, request).await;
        }
    }

    /// Lets the source be busy, and begins accidents, for `span`. It leaves no transaction open.
    async fn have_accidents(&self, span: Duration) {
        let deadline = sim::elapsed() + span;
        while sim::elapsed() + Duration::from_millis(400) < deadline {
            sleep_up_to(Duration::from_millis(400)).await;
            if sim::random().percent(60) {
                self.write();
            } else {
                sim::spawn(self.clone().have_accident());
            }
        }
        for index in self.source().partitions() {
            self.source().log(index).end_transaction(7, sim::random().percent(50));
        }
    }

    fn write(&self) {
        let mut random = sim::random();
        let mut log = self.source().log(random.pick(&Vec::from_iter(self.source().partitions())));
        for _ in 0..random.range(1..4) {
            match random.below(10) {
                0 => log.write_in_transaction(7),
                1 => log.end_transaction(7, random.percent(50)),
                2..4 => log.write_keyed(random.pick(&["a", "b", "c"]), None),
                // A retried batch is the same in two histories.
                4 => log.write_keyed("retried", Some("same")),
                _ => {
                    log.write_keyed(random.pick(&["a", "b", "c"]), Some(&random.bits().to_string()))
                }
            }
        }
        let policy = self.source().installation().settings.get("cleanup.policy").copied();
        if policy == Some("compact,delete") && random.percent(25) {
            log.compact(random.pick(&[50, 100]));
        }
    }

    async fn have_accident(self) {
        let mut random = sim::random();
        let source = self.source();
        let index = random.pick(&Vec::from_iter(source.partitions()));
        let (start, end) = source.log(index).bounds();
        let position = random.range(0..source.log(0).bounds().1 as u64 + 1) as i64;
        match random.below(40) {
            0..4 => source.log(index).elect(),
            4..6 => source.log(index).delete_before(start + (end - start) / 4),
            6..8 => source.stay_down(seconds(random.pick(&[1, 5, 25]))).await,
            8..11 if self.loses_records => self.restore(index).await,
            11 if self.loses_records => source.log(index).elect_uncleanly(random.index(4)),
            12 if self.loses_records => source.log(index).delete_before(end),
            13 if self.loses_records => source.recreate(random.index(20)).await,
            14..20 => source.installation().committed = Some(position),
            20..22 => source.installation().share_start = Some(position),
            22..24 => self.read_without_commit().await,
            24..26 => self.lose_coordinator(position).await,
            26 => {
                source.installation().settings.insert("retention.ms", "7");
                let span = seconds(random.pick(&[1, 12]));
                // A promotion rightly takes a value that the source still has.
                sim::sleep(if self.is_late { seconds(1) } else { span }).await;
                source.installation().settings.remove("retention.ms");
            }
            27 => {
                let limit = random.pick(&["100000", "200000"]);
                source.installation().settings.insert("max.message.bytes", limit);
            }
            28 => _ = source.installation().settings.remove("cleanup.policy"),
            29 => {
                source.installation().denials.get_or_insert_default().push(format!("secret{end}"))
            }
            30 => source.installation().quota = Some(1000.0 + end as f64),
            31 if random.percent(30) => source.installation().has_user = true,
            32 if random.percent(30) => source.register_schema(),
            33..36 => self.crash().await,
            _ => {}
        }
    }

    /// The source goes back to a backup, and gets as many batches again. The last may be the same.
    async fn restore(&self, index: i32) {
        let source = self.source();
        let lost = sim::random().range(1..5) as usize;
        source.log(index).rewrite(lost, sim::random().percent(70));
        source.stay_down(seconds(1)).await;
    }

    /// The group commits, and its coordinator goes down before the mirror can have seen that.
    async fn lose_coordinator(&self, committed: i64) {
        let source = self.source();
        source.installation().committed = Some(committed);
        source.installation().lacks_coordinator = true;
        sim::sleep(seconds(sim::random().pick(&[2, 30]))).await;
        source.installation().lacks_coordinator = false;
    }

    /// A member reads all records, and commits only as it leaves.
    async fn read_without_commit(&self) {
        let source = self.source();
        if std::mem::replace(&mut source.installation().has_member, true) {
            return;
        }
        sim::sleep(seconds(sim::random().pick(&[2, 25]))).await;
        let (start, end) = source.log(0).bounds();
        let mut installation = source.installation();
        if installation.committed.unwrap_or(start) < end {
            installation.committed = Some(end);
        }
        installation.has_member = false;
    }

    /// Broker 1 has the agent.
    async fn crash(&self) {
        let story = &self.mirrored.story;
        let id = sim::random().pick(&[1, 1, 2, 3]);
        if (1..=3).all(|id| story.serves(id)) {
            story.broker(id).crash(Crash::Kill);
            sim::sleep(Duration::from_millis(sim::random().pick(&[100, 3000]))).await;
            story.start(id).await;
        }
    }

    /// Does some of what the refusals ask for. Returns the flags that leave the rest out.
    async fn repair(&self, attempt: usize) -> String {
        let mut random = sim::random();
        let percent = if attempt >= CAREFUL_ATTEMPT { 100 } else { 25 * attempt as u64 };
        if random.percent(percent) {
            self.delete_copy().await;
        } else if random.percent(percent) {
            drop(self.mirrored.command("retry old --yes").await);
        }
        if random.percent(percent) {
            drop(self.mirrored.administer(|admin| admin.delete_group(GROUP)).await);
        }
        if random.percent(percent.max(70)) {
            drop(self.mirrored.command("copy-access old --yes").await);
        }
        let names = ["--leave-out user:eve", "--leave-out schemas"].into_iter();
        Vec::from_iter(names.filter(|_| random.percent(percent.max(70)))).join(" ")
    }

    async fn assert_equal(&self, left_out: &str) {
        let (story, source) = (&self.mirrored.story, self.source());
        assert_eq!(self.mirrored.phase(), Some(TopicPhase::Promoted));
        assert!(!source.installation().has_user || left_out.contains("user"), "a user is missing");
        assert!(!source.has_schemas() || left_out.contains("schemas"), "a schema is missing");
        let settings = source.installation().settings.clone();
        for name in ["cleanup.policy", "max.message.bytes", "retention.ms"] {
            let default = [("cleanup.policy", "delete"), ("retention.ms", "-1")];
            let expected = settings.get(name).copied().or(BTreeMap::from(default).remove(name));
            assert_eq!(story.image().topic_config(TOPIC, name), expected, "{name}");
        }

        let found = self.mirrored.administer(read_cluster).await.expect("all brokers serve");
        let end = source.log(0).end;
        let expected = {
            let installation = source.installation();
            let mut denials = installation.denials.clone().unwrap_or_default();
            denials.sort();
            denials.dedup();
            ClusterContents {
                bounds: source.partitions().map(|index| source.log(index).bounds()).collect(),
                // A group that the source lacks may have any offset here.
                committed: installation.committed.map(|it| it.min(end)).or(found.committed),
                share_start: installation.share_start.map(|it| it.min(end)).or(found.share_start),
                denials,
                quota: installation.quota,
            }
        };
        assert_eq!(found, expected);

        let is_compacted = settings.contains_key("cleanup.policy");
        for index in source.partitions() {
            let start = source.log(index).start;
            let copy = self.mirrored.try_read_from(index, start).await.expect("a leader");
            let copy = records(&copy, start);
            let original = records(source.log(index).batches_from(start), start);
            for (offset, record) in &copy {
                assert_eq!(original.get(offset).unwrap_or(record), record, "at offset {offset}");
            }
            if is_compacted {
                assert_eq!(compacted(copy), compacted(original), "partition {index}");
            } else {
                assert_eq!(copy, original, "partition {index}");
            }
        }
    }
}

/// What a client can learn of a cluster, apart from its records.
#[derive(Debug, PartialEq)]
struct ClusterContents {
    bounds: Vec<(i64, i64)>,
    committed: Option<i64>,
    share_start: Option<i64>,
    denials: Vec<String>,
    quota: Option<f64>,
}

fn read_cluster(admin: &mut Admin) -> ringlog_client::Result<ClusterContents> {
    let starts = admin.list_offsets(TOPIC, &[], EARLIEST, false)?;
    let ends = admin.list_offsets(TOPIC, &[], LATEST, true)?;
    let mut position = |name| admin.describe_group(name).ok()?.partitions.first()?.committed;
    let (committed, share_start) = (position(GROUP), position(SHARE_GROUP));
    let any = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let acls: DescribeAclsResponse = admin.call(&describe_acls::API, &any)?;
    let mut denials = Vec::from_iter(acls.resources.into_iter().map(|it| it.resource_name.into()));
    denials.sort();
    let quotas: DescribeClientQuotasResponse =
        admin.call(&describe_client_quotas::API, &DescribeClientQuotasRequest::default())?;
    let quota = quotas.entries.unwrap_or_default().first().map(|entry| entry.values[0].value);
    let bounds = starts.into_values().zip(ends.into_values()).collect();
    Ok(ClusterContents { bounds, committed, share_start, denials, quota })
}

/// The key and the value of each record by its offset.
type Records = BTreeMap<i64, (String, Option<String>)>;

/// The records from `start` on that are outside of transactions or committed.
fn records<'a>(batches: impl IntoIterator<Item = &'a Vec<u8>>, start: i64) -> Records {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut visible = Records::new();
    let mut open = Records::new();
    for bytes in batches {
        let (batch, _) = Batch::parse(bytes).expect("a batch");
        let header = *batch.header();
        for record in batch.records().map(|record| record.expect("a record")) {
            let offset = header.base_offset + i64::from(record.offset_delta);
            let content = (text(record.key.expect("a key")), record.value.map(text));
            if !header.is_control() {
                let records = if header.is_transactional() { &mut open } else { &mut visible };
                records.insert(offset, content);
            } else if record.key == Some(&[0, 0, 0, 1]) {
                visible.append(&mut open);
            } else {
                open.clear();
            }
        }
    }
    visible.split_off(&start)
}

/// What a complete compaction leaves.
fn compacted(records: Records) -> Records {
    let latest =
        BTreeMap::from_iter(records.iter().map(|(offset, (key, _))| (key.clone(), *offset)));
    let is_kept = |(offset, (key, value)): &(i64, (String, Option<String>))| {
        latest[key] == *offset && value.is_some()
    };
    records.into_iter().filter(is_kept).collect()
}
