//! Keeps moving the partitions of a broker between its shards, beside the faults of a suite.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use ringlog_client::{BootstrapServers, BrokerClient, requests};
use ringlog_testkit::Failure;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};

/// The time that each move gets.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause before a broker is asked again that is down, or has only one shard.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A thread that moves the partitions of one broker. It stops when this is dropped.
pub struct ShardMover {
    stop: Sender<()>,
    thread: JoinHandle<u64>,
}

impl ShardMover {
    pub fn start(broker: BootstrapServers) -> ShardMover {
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let mut moves = 0;
            while goes_on(&stopped, RETRY_PAUSE) {
                drop(move_some(&broker, &stopped, &mut moves));
            }
            moves
        });
        ShardMover { stop, thread }
    }

    /// Stops the thread. Returns how many moves the broker has confirmed.
    pub fn finish(self) -> u64 {
        drop(self.stop);
        self.thread.join().expect("the mover does not panic")
    }
}

/// Asks for a partition to be on `shard`. The answer has no error once it is there.
pub fn ask_for_shard(
    client: &mut BrokerClient,
    topic: &str,
    index: i32,
    shard: i32,
) -> Result<ErrorCode, Failure> {
    let request = requests::move_to_shard(topic, index, shard);
    let response: AlterReplicaLogDirsResponse =
        client.call(&alter_replica_log_dirs::API, &request)?;
    Ok(response.results[0].partitions[0].error_code)
}

fn goes_on(stopped: &Receiver<()>, pause: Duration) -> bool {
    stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
}

fn move_some(
    broker: &BootstrapServers,
    stopped: &Receiver<()>,
    moves: &mut u64,
) -> Result<(), Failure> {
    let mut client = BrokerClient::connect(broker)?;
    let described: DescribeLogDirsResponse =
        client.call(&describe_log_dirs::API, &DescribeLogDirsRequest::default())?;
    let shards @ 2.. = described.shards.len() as i32 else { return Ok(()) };
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let mut topics = client.call::<_, MetadataResponse>(&metadata::API, &all)?.topics;
    topics.retain(|it| !it.is_internal && !it.partitions.is_empty());
    for _ in 0..100 {
        let topic = fastrand::choice(&topics).ok_or("there is no topic")?;
        let index = fastrand::i32(0..topic.partitions.len() as i32);
        let name = topic.name.as_deref().unwrap_or_default();
        let shard = fastrand::i32(0..shards);
        let mut ask = || ask_for_shard(&mut client, name, index, shard);
        if ask()? == ErrorCode::ReassignmentInProgress && goes_on(stopped, PAUSE) {
            *moves += u64::from(ask()?.is_none());
        }
    }
    Ok(())
}
