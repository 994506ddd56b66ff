//! One large partition. With tiering, its broker has a file system that is much smaller.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::Failure;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::workspace::Workspace;
use ringlog_wire::api::list_offsets::{EARLIEST_LOCAL, LATEST_TIERED};

use super::stream::{self, Stream};
use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology, require};
use crate::connection::Connection;
use crate::data_dir::DataDir;
use crate::promises::Promises;
use crate::s3::S3;

pub const TOPIC: &str = "large";
/// The records in a batch, which makes about 250 KB.
const BATCH_RECORDS: i32 = 250;
/// How many batches are looked up by time.
const LOOKUPS: usize = 100;
/// The most bytes of records in one object.
const PART_BYTES: u64 = 8 << 20;

/// The sizes of the experiment.
#[derive(Clone, Copy)]
pub struct Sizes {
    pub partition_bytes: u64,
    pub disk_bytes: u64,
}

impl Sizes {
    fn segment_bytes(self) -> u64 {
        self.disk_bytes / 16
    }
}

/// Two brokers, of which the first has the partition.
pub struct Large<'a> {
    pub cluster: Cluster<'a>,
    /// The S3 server, if the partition is tiered.
    pub s3: Option<S3>,
    pub stream: Stream,
    pub sizes: Sizes,
}

impl<'a> Large<'a> {
    /// Starts the brokers and writes the partition. It is tiered if there is an S3 server.
    pub fn write(workspace: &'a Workspace, sizes: Sizes, s3: Option<S3>) -> Result<Self, Failure> {
        let options = Options {
            settings: vec![stream::SETTING],
            is_benchmark: true,
            s3: s3.as_ref().map(|it| it.endpoint),
            first_disk_bytes: s3.is_some().then_some(sizes.disk_bytes),
            ..Options::default()
        };
        let topology = Topology { quorum: Quorum::Ringlog, ..Topology::of(&[Kind::Ringlog; 2]) };
        let mut cluster = Cluster::start(workspace, &topology, options)?;
        let mut settings =
            format!("segment.bytes={} file.delete.delay.ms=0", sizes.segment_bytes());
        if s3.is_some() {
            let local = sizes.segment_bytes();
            settings += &format!(" remote.storage.enable=true local.retention.bytes={local}");
        }
        create_on(&mut cluster, 1, TOPIC, &settings)?;
        let mut large = Self { cluster, s3, stream: Stream::new(TOPIC, BATCH_RECORDS), sizes };
        let mut connection = large.connect(1)?;
        let began = Instant::now();
        for tenth in 1..=10 {
            while large.stream.bytes < sizes.partition_bytes * tenth / 10 {
                large.stream.write(&mut connection, 1)?;
            }
            println!(
                "    {} MB written after {:.1?}",
                large.stream.bytes / 1_000_000,
                began.elapsed()
            );
        }
        large.stream.finish(&mut connection)?;
        Ok(large)
    }

    /// Writes the partition through the small disk, and waits until all closed segments are
    /// uploaded.
    pub fn write_tiered(
        workspace: &'a Workspace,
        sizes: Sizes,
        promises: &mut Promises,
    ) -> Result<Self, Failure> {
        let mut large =
            Self::write(workspace, sizes, Some(S3::start(workspace, Ipv4Addr::LOCALHOST)?))?;
        let mut connection = large.connect(1)?;
        let data = DataDir(large.cluster.data(1));
        large.cluster.wait_until("all closed segments are uploaded", |_| {
            let uploaded = connection.offset_at(TOPIC, LATEST_TIERED)?;
            let is_done = data.segments(TOPIC)?.last() == Some(&(uploaded + 1));
            require(is_done, format!("the bucket ends with offset {uploaded}"))
        })?;
        let volume = rustix::fs::statvfs(&data.0)?;
        let megabytes = |bytes: u64| bytes as f64 / 1e6;
        let size = volume.f_blocks * volume.f_frsize;
        let limit = sizes.disk_bytes;
        promises.at_most("the broker's file system", megabytes(size), megabytes(limit), "MB");
        let written = megabytes(large.stream.bytes);
        let wanted = megabytes(sizes.partition_bytes);
        promises.at_least("written", written, wanted, "MB");
        promises.note("batches refused by a full disk", large.stream.refusals.to_string());
        // The page on tiered storage derives this number: the parts, the index, the producers and
        // the manifest for each segment.
        let segments = large.stream.bytes / sizes.segment_bytes();
        let expected = segments * (sizes.segment_bytes().div_ceil(PART_BYTES) + 3);
        let what = format!("puts, of which {segments} segments should take {expected}");
        promises.at_most(&what, large.requests("put")?, 1.1 * expected as f64 + 20.0, "");
        Ok(large)
    }

    /// Connects to a broker.
    pub fn connect(&self, id: u8) -> Result<Connection, Failure> {
        Connection::open(self.cluster.address(id))
    }

    /// How many requests of one kind the first broker has sent to the bucket since its start.
    fn requests(&self, kind: &str) -> Result<f64, Failure> {
        // The broker updates these counters once a second.
        std::thread::sleep(Duration::from_millis(1200));
        let page = Page::scrape(self.cluster.http_address(1))?;
        let count = page.get("ringlog_bucket_requests_total", &[("kind", kind)]);
        Ok(count.ok_or("/metrics does not count the requests to the bucket")?)
    }

    /// Restarts the broker, so that it has nothing in its memory, and checks all that it serves.
    pub fn read_back(&mut self, promises: &mut Promises) -> Result<(), Failure> {
        self.cluster.stop_broker(1)?;
        self.cluster.start_broker(1, Kind::Ringlog)?;
        let mut connection = self.connect_to_leader(1)?;
        promises.exactly("the log's start", connection.start_offset(TOPIC)?.try_into()?, 0);
        let local = connection.offset_at(TOPIC, EARLIEST_LOCAL)?;
        let end = connection.end_offset(TOPIC, IsolationLevel::ReadUncommitted)?;
        promises.note("offsets that are only in the bucket", format!("{local} of {end}"));
        for (what, isolation) in [
            ("batches verified from the beginning", IsolationLevel::ReadUncommitted),
            ("batches verified with read_committed", IsolationLevel::ReadCommitted),
        ] {
            let gets = self.requests("get")?;
            let began = Instant::now();
            let count = self.stream.check(&mut connection, isolation)?;
            let time = began.elapsed();
            let gets = self.requests("get")? - gets;
            let found = format!("{count}, in {time:.1?} and with {gets} gets");
            promises.row(what, found, "all".into(), count > 0);
        }
        let gets = self.requests("get")?;
        let count = self.stream.check_times(&mut connection, LOOKUPS)?;
        let found = format!("{count}, with {} gets", self.requests("get")? - gets);
        promises.row("times that give the right offset", found, "all".into(), count > 0);
        self.s3.as_ref().expect("it is tiered").verify(self.cluster.workspace, promises)
    }

    /// Connects to a broker, and waits until it serves the partition.
    pub fn connect_to_leader(&mut self, id: u8) -> Result<Connection, Failure> {
        let mut connection = self.connect(id)?;
        self.cluster.wait_until(&format!("broker {id} leads"), |_| {
            connection.end_offset(TOPIC, IsolationLevel::ReadCommitted).map(drop)
        })?;
        Ok(connection)
    }
}

/// Creates a topic whose only replica is on broker `id`. `settings` are `key=value` words.
pub fn create_on(
    cluster: &mut Cluster<'_>,
    id: u8,
    topic: &str,
    settings: &str,
) -> Result<(), Failure> {
    let settings: String = settings.split(' ').map(|it| format!(" --config {it}")).collect();
    let arguments = format!("--replica-assignment {id} --config min.insync.replicas=1{settings}");
    cluster.create_topic(topic, &arguments).map(drop)
}
