//! Production brokers mirror a model of another cluster.
//!
//! | file | what it has |
//! |--|--|
//! | `source`, `log`, `installation` | the model, and the check of a copy |
//! | `copying` | stories of a source that goes wrong |
//! | `promotion` | stories of promotions, with a crash at each step |
//! | `random` | seeds that mix all of that |
//! | `moving` | seeds in which the real commands must refuse every difference |
//!
//! The brokers run their agents as in production.

mod copying;
mod installation;
mod log;
mod moving;
mod promotion;
mod random;
mod source;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use clap::Parser;
use ringlog_client::{Admin, BootstrapServers, requests};
use ringlog_metadata::mirror::{self, BrokerReport, MirrorChange, MirrorOptions, TopicPhase};
use ringlog_mirror::status::MirrorStatus;
use ringlog_shard::sim::{self, Machine};
use ringlog_tools::mirror::MirrorArgs;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{self, FetchResponse, PartitionData};
use ringlog_wire::batch::Batch;
use ringlog_wire::mirror::{
    ALTER, AlterMirrorRequest, AlterMirrorResponse, DESCRIBE, DescribeMirrorsRequest,
    DescribeMirrorsResponse,
};

use self::log::header_of;
use self::source::{Release, Source};
use super::{POLL, Setup, Story, WAIT_MAX, seconds, tell_with_own};
use crate::clients::Connection;
use crate::cluster::replicas::read_log;

const MIRROR: &str = "old";
const TOPIC: &str = "orders";
/// The pause between two questions of a story.
const ROUND: Duration = Duration::from_millis(300);

/// Runs a story with a source of one partition, which has ten batches. It is not mirrored yet.
fn tell(release: Release, story: impl AsyncFnOnce(Mirrored) + 'static) {
    tell_with_own(Setup::DEFAULT, async move |handle| {
        let mirrored = Mirrored::new(handle, Source::start(release, 1));
        mirrored.source.log(0).write(10);
        story(mirrored).await;
    });
}

/// A cluster and its source.
#[derive(Clone)]
struct Mirrored {
    story: Story,
    source: Rc<Source>,
    /// Where the operator runs commands.
    laptop: Machine,
}

/// A command line of `ringlog mirror`.
#[derive(Parser)]
struct MirrorLine {
    #[command(flatten)]
    args: MirrorArgs,
}

async fn sleep_up_to(span: Duration) {
    sim::sleep(Duration::from_micros(sim::random().below(span.as_micros() as u64))).await;
}

impl Mirrored {
    fn new(story: Story, source: Rc<Source>) -> Mirrored {
        Mirrored { story, source, laptop: Machine::add() }
    }

    fn bootstrap(&self) -> String {
        let addresses = (1..=3).map(|id| self.story.broker(id).address.to_string());
        sim::shuffled(addresses.collect()).join(",")
    }

    /// Runs `ringlog mirror` with these words.
    async fn command(&self, words: &str) -> ringlog_client::Result<()> {
        let line = format!("mirror {words} --bootstrap-server {}", self.bootstrap());
        println!("{:?}: ringlog {line}", sim::elapsed());
        let MirrorLine { args } = MirrorLine::parse_from(line.split_whitespace());
        let outcome = self.laptop.run_blocking(move || ringlog_tools::mirror::run(&args)).await;
        outcome.expect("the laptop does not crash")
    }

    async fn administer<T>(
        &self,
        work: impl FnOnce(&mut Admin) -> ringlog_client::Result<T>,
    ) -> ringlog_client::Result<T> {
        let bootstrap = BootstrapServers::new(&self.bootstrap());
        let outcome = self.laptop.run_blocking(|| work(&mut Admin::connect(&bootstrap)?)).await;
        outcome.expect("the laptop does not crash")
    }

    /// Creates the mirror, and waits for a topic of its name. The source's topic gets these
    /// `settings`.
    async fn create(&self, settings: &'static [(&str, &str)]) {
        self.source.installation().settings.extend(settings.iter().copied());
        let options = MirrorOptions {
            source: Some(self.source.advertised(0).to_string()),
            topics: Some(TOPIC.into()),
            replication_factor: Some(3),
            ..MirrorOptions::default()
        };
        self.change(MirrorChange::Create(options)).await;
        let exists = || self.story.image().topic_named(TOPIC).is_some();
        self.story.wait_until("the topic exists", exists).await;
    }

    fn phase(&self) -> Option<TopicPhase> {
        self.story.image().mirror_topic(TOPIC).map(|state| state.phase)
    }

    fn connect(&self, broker: i32) -> Connection {
        Connection::open(self.story.broker(broker).address, seconds(3))
    }

    /// Asks some broker for a change. Returns the error code, if the broker answers.
    async fn try_change(&self, change: &MirrorChange) -> Option<ErrorCode> {
        let request =
            AlterMirrorRequest { name: MIRROR.into(), change: mirror::encode(change).into_bytes() };
        let broker = sim::random().range(1..4) as i32;
        let response = self.connect(broker).call::<AlterMirrorResponse>(&ALTER, 0, &request).await;
        Some(response.ok()?.error_code)
    }

    /// Repeats a change until it has succeeded, as an operator would.
    async fn change(&self, change: MirrorChange) {
        let began = sim::elapsed();
        while self.try_change(&change).await != Some(ErrorCode::None) {
            assert!(sim::elapsed() < began + WAIT_MAX, "{change:?} is refused");
            sim::sleep(ROUND).await;
        }
    }

    async fn promote(&self) {
        self.change(MirrorChange::Promote { topics: Vec::new(), left_out: Vec::new() }).await;
    }

    /// What the running brokers report.
    async fn status(&self) -> Option<MirrorStatus> {
        let mut status: Option<MirrorStatus> = None;
        for broker in sim::shuffled(vec![1, 2, 3]) {
            let request = DescribeMirrorsRequest { name: None };
            let response = self.connect(broker).call(&DESCRIBE, 0, &request).await;
            let Ok(DescribeMirrorsResponse { reports, .. }) = response else { continue };
            let mut reports: BTreeMap<String, BrokerReport> =
                serde_json::from_slice(&reports).expect("a report");
            let Some(report) = reports.remove(MIRROR) else { continue };
            match &mut status {
                Some(status) => status.add(report.partitions, report.agent),
                None => status = Some(MirrorStatus::new(MIRROR.into(), report)),
            }
        }
        status
    }

    /// Waits until the status passes the `test`, which `what` describes.
    async fn await_status(&self, what: &str, test: impl Fn(&MirrorStatus) -> bool) -> MirrorStatus {
        let began = sim::elapsed();
        loop {
            let status = self.status().await;
            match status {
                Some(status) if status.topics.contains_key(TOPIC) && test(&status) => {
                    return status;
                }
                _ => assert!(sim::elapsed() < began + WAIT_MAX, "{what} fails: {status:#?}"),
            }
            sim::sleep(ROUND).await;
        }
    }

    /// Waits until the copy ends where the source does, and the metadata knows that it has begun.
    async fn await_copy(&self) {
        let is_complete = |status: &MirrorStatus| {
            let topic = &status.topics[TOPIC];
            topic.entry.state.begun == self.source.partitions().end
                && topic.all_report(|report| {
                    report.is_attached && report.end == self.source.log(report.partition).end
                })
        };
        self.await_status("the copy", is_complete).await;
    }

    /// Waits until a partition has stopped, with this `text` in its reason.
    async fn await_problem(&self, text: &str) {
        self.await_status(text, |status| status.problems().concat().contains(text)).await;
    }

    async fn await_promotion(&self) {
        self.story.wait_until("the promotion", || self.phase() == Some(TopicPhase::Promoted)).await;
    }

    /// Fetches from a partition's leader, if it has one that answers.
    async fn fetch(&self, index: i32, offset: i64) -> Option<PartitionData> {
        let leader @ 0.. = self.story.partitions(TOPIC)[index as usize].leader else { return None };
        let request = requests::fetch(TOPIC, [(index, offset)], 1 << 20);
        let response = self.connect(leader).call::<FetchResponse>(&fetch::API, 12, &request).await;
        response.ok()?.responses.pop()?.partitions.pop()
    }

    /// The batches that a consumer gets from the start of a partition, if its leader answers.
    async fn try_read(&self, index: i32) -> Option<Vec<Vec<u8>>> {
        let report = self.status().await?.topics.remove(TOPIC)?.partitions.remove(index as usize);
        self.try_read_from(index, report.map_or(0, |report| report.start)).await
    }

    async fn try_read_from(&self, index: i32, mut offset: i64) -> Option<Vec<Vec<u8>>> {
        let mut batches = Vec::new();
        loop {
            let data = self.fetch(index, offset).await.filter(|data| data.error_code.is_none())?;
            let mut bytes = data.records.as_deref().unwrap_or_default();
            if bytes.is_empty() && offset >= data.high_watermark {
                return Some(batches);
            }
            while let Ok((batch, rest)) = Batch::parse(bytes) {
                batches.push(bytes[..batch.header().size()].to_vec());
                offset = batch.header().next_offset();
                bytes = rest;
            }
            sim::sleep(POLL).await;
        }
    }

    /// The batches in the files of a partition, once all three replicas have the same. A replica
    /// may lack those before the partition's start, because it does not fetch them again.
    async fn stored(&self, index: i32) -> Vec<Vec<u8>> {
        let name = format!("{TOPIC}-{index}");
        let of_broker = |id| {
            let log = read_log(self.story.broker(id), &name, 0);
            Vec::from_iter(log.into_values().map(|(_, bytes)| bytes))
        };
        let began = sim::elapsed();
        loop {
            let mut logs = [1, 2, 3].map(of_broker);
            logs.sort_by_key(Vec::len);
            let [shortest, middle, longest] = logs;
            if longest.ends_with(&middle)
                && middle.ends_with(&shortest)
                && self.begins_after(index, &longest, longest.len() - shortest.len()).await
            {
                return longest;
            }
            assert!(sim::elapsed() < began + WAIT_MAX, "the replicas of {name} have other bytes");
            sim::sleep(POLL).await;
        }
    }

    /// Whether the partition's start lies after the first `count` of these batches.
    async fn begins_after(&self, index: i32, batches: &[Vec<u8>], count: usize) -> bool {
        let end_of = |count: usize| header_of(&batches[count - 1]).next_offset();
        let is_later = |data: PartitionData| data.log_start_offset >= end_of(count);
        count == 0 || self.fetch(index, end_of(batches.len())).await.is_some_and(is_later)
    }

    /// Asserts that the first partition has the source's present batches, and no others.
    async fn assert_equal(&self) {
        let copy = self.stored(0).await;
        let log = self.source.log(0);
        let headers = Vec::from_iter(copy.iter().map(|batch| header_of(batch).base_offset));
        assert!(copy.iter().eq(log.batches_from(0)), "the copy has the batches {headers:?}");
    }
}
