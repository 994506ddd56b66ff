//! Lets slow, greedy and ordinary clients compete for one resource of a broker.
//!
//! In a [`Contest`], equal *parties* exhaust the resource, while an *ordinary client* writes, reads
//! and commits a little, and changes a setting. Each party must get its share, and the ordinary
//! client must be served without errors or long waits. The simulator and `cargo acceptance
//! scarcity` run the same [`CONTESTS`], each with its own [`Transport`].

mod table;

use std::io;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::describe_configs::RESOURCE_TOPIC;
use ringlog_wire::api::fetch::{self, FetchResponse};
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorResponse};
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::api::sasl_authenticate::{
    self, SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ringlog_wire::api::sasl_handshake::{self, SaslHandshakeRequest, SaslHandshakeResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::client::encode_request;
use ringlog_wire::frame::{SIZE_BYTES, frame_size};
use ringlog_wire::header::parse_response;
use ringlog_wire::message::Message;

pub use self::table::{CONTESTS, UNCONTESTED};
use crate::Failure;

/// The settings of the broker, which has one shard. Its users are `party` and `ordinary`.
pub const SETTINGS: [&str; 11] = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "inter.broker.listener.name=PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.\
     PlainLoginModule required username=party password=secret user_party=secret \
     user_ordinary=secret;",
    "message.max.bytes=20000000",
    "offsets.topic.num.partitions=1",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.replication.factor=1",
    "group.initial.rebalance.delay.ms=0",
];
/// The parties' topic.
const CONTESTED: &str = "contested";
/// The ordinary client's topic.
const QUIET: &str = "quiet";
/// A slow party sends its bytes in this many portions a second.
const PORTIONS_PER_SECOND: u32 = 4;
/// A party that reconnects keeps each connection this long, and then stays away for up to as long.
const VISIT: Duration = Duration::from_millis(100);

/// A connection to the broker, and a clock.
#[allow(async_fn_in_trait, reason = "no future leaves its thread")]
pub trait Transport {
    /// Sends all of `bytes`.
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Waits for at least one byte, and returns at most 64 KiB.
    async fn receive(&mut self) -> io::Result<Vec<u8>>;
    /// Waits for `span`.
    async fn sleep(span: Duration);
    /// The time since some fixed moment.
    fn now(&self) -> Duration;
}

/// A request's frame, and how to find the errors in its response.
struct Call {
    api: &'static Api,
    version: i16,
    frame: Vec<u8>,
    errors: fn(i16, &[u8]) -> Vec<ErrorCode>,
}

impl Call {
    fn new<Response: Message>(api: &'static Api, version: i16, request: &impl Message) -> Call {
        let frame =
            encode_request(api, version, 1, Some("contest"), |out| request.write(version, out));
        let errors =
            |version, body: &[u8]| Response::read(version, body).expect("a response").errors();
        Call { api, version, frame, errors }
    }

    fn produce(topic: &str, batches: impl IntoIterator<Item = (i32, Vec<u8>)>) -> Call {
        Call::new::<ProduceResponse>(
            &produce::API,
            9,
            &requests::produce(topic, batches, 1, 60_000),
        )
    }

    fn fetch(topic: &str, bytes: i32) -> Call {
        Call::new::<FetchResponse>(&fetch::API, 12, &requests::fetch(topic, [(0, 0)], bytes))
    }

    fn commit(group: &str) -> Call {
        let request = requests::offset_commit(group, QUIET, [0], 0, "");
        Call::new::<OffsetCommitResponse>(&offset_commit::API, 8, &request)
    }

    fn configure(topic: &str, name: &str, value: &str) -> Call {
        let request = requests::alter_configs(RESOURCE_TOPIC, &[topic], [(name, Some(value))]);
        Call::new::<IncrementalAlterConfigsResponse>(&incremental_alter_configs::API, 1, &request)
    }

    /// Sends the request and reads its response, at this many bytes a second. The first
    /// `burst_bytes` leave at once.
    async fn exchange<T: Transport>(
        &self,
        transport: &mut T,
        rate: Option<u32>,
        burst_bytes: usize,
    ) -> Result<Vec<u8>, Failure> {
        let time_of =
            |bytes: usize| rate.map_or(Duration::ZERO, |it| Duration::from_secs(bytes as u64) / it);
        let (burst, rest) = self.frame.split_at(burst_bytes);
        if !burst.is_empty() {
            transport.send(burst).await?;
        }
        for portion in
            rest.chunks(rate.map_or(usize::MAX, |it| (it / PORTIONS_PER_SECOND) as usize))
        {
            T::sleep(time_of(portion.len())).await;
            transport.send(portion).await?;
        }
        let mut response = Vec::new();
        while frame_size(&response, u32::MAX)?.is_none_or(|size| response.len() < size) {
            let portion = transport.receive().await?;
            T::sleep(time_of(portion.len())).await;
            response.extend_from_slice(&portion);
        }
        Ok(response)
    }

    async fn succeed(&self, transport: &mut impl Transport) -> Result<(), Failure> {
        let response = self.exchange(transport, None, 0).await?;
        let (_, body) = parse_response(self.api, self.version, &response[SIZE_BYTES..])?;
        match (self.errors)(self.version, body).first() {
            Some(code) => Err(format!("{} has got {}", self.api.name, code.name()).into()),
            None => Ok(()),
        }
    }
}

/// A batch with one record whose value has this many bytes.
fn batch(options: BatchOptions, timestamp_ms: i64, bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    builder.push(timestamp_ms, None, Some(&vec![b'x'; bytes]), &[]);
    builder.finish()
}

fn plain_batch(bytes: usize) -> Vec<u8> {
    batch(BatchOptions::default(), 0, bytes)
}

async fn log_in(transport: &mut impl Transport, user: &str) -> Result<(), Failure> {
    let request = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    Call::new::<SaslHandshakeResponse>(&sasl_handshake::API, 1, &request)
        .succeed(transport)
        .await?;
    let request = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0secret").into() };
    Call::new::<SaslAuthenticateResponse>(&sasl_authenticate::API, 1, &request)
        .succeed(transport)
        .await
}

/// Repeats each of the `calls` until it succeeds, for up to a minute in all.
async fn succeed_eventually<T: Transport>(
    transport: &mut T,
    calls: impl IntoIterator<Item = Call>,
) -> Result<(), Failure> {
    let give_up_at = transport.now() + Duration::from_secs(60);
    for call in calls {
        while let Err(failure) = call.succeed(transport).await {
            if transport.now() > give_up_at {
                return Err(failure);
            }
            T::sleep(Duration::from_millis(200)).await;
        }
    }
    Ok(())
}

/// One way to exhaust a resource.
pub struct Contest {
    /// The name in reports and on the command line.
    pub name: &'static str,
    /// The labels under which the metrics must show waits or refusals in the simulator.
    pub exhausts: &'static [&'static str],
    /// Ringlog's `--memory`.
    pub memory: &'static str,
    /// A further setting of the broker.
    setting: Option<&'static str>,
    /// How long the contest lasts.
    pub span: Duration,
    /// How many parties there are. Each has one connection, and one request at a time.
    pub parties: i32,
    /// Whether a party opens a connection for each request, and tries again if that is closed.
    reconnects: bool,
    /// Whether the disk is slower than the parties.
    pub has_slow_disk: bool,
    /// The partitions and the further setting of the parties' topic.
    partitions: i32,
    topic_setting: Option<(&'static str, &'static str)>,
    /// The size of the batch with which that topic begins.
    first_batch_bytes: usize,
    /// The bytes per second of each party's line, if that is thin.
    rate: Option<u32>,
    /// How many bytes of each request leave before the line becomes thin.
    burst_bytes: usize,
    /// The time between a party's response and its next request in the simulator, whose CPU would
    /// not slow the parties down.
    pub pause: Duration,
    /// The user of the ordinary client.
    ordinary_user: &'static str,
    /// The size of its writes.
    ordinary_bytes: usize,
    /// How often the parties' user [fills](Contest::fill) the resource and the broker restarts,
    /// before the contest begins.
    pub restarts: i32,
    /// Makes a party's request from the numbers of the party and of the request.
    request: fn(i32, i32) -> Call,
}

impl Contest {
    /// The settings of the broker.
    pub fn settings(&self) -> Vec<&'static str> {
        SETTINGS.into_iter().chain(self.setting).collect()
    }

    /// Creates the topics and the coordinators.
    pub async fn prepare<T: Transport>(&self, mut transport: T) -> Result<(), Failure> {
        log_in(&mut transport, "party").await?;
        let create = |name, partitions, setting: Option<_>| {
            let settings = setting.into_iter().chain([("retention.ms", "-1")]);
            let request = requests::create_topic(name, partitions, 1, settings);
            Call::new::<CreateTopicsResponse>(&create_topics::API, 7, &request)
        };
        let find = |key_type| {
            let request = requests::find_coordinator(key_type, "any");
            Call::new::<FindCoordinatorResponse>(&find_coordinator::API, 3, &request)
        };
        let calls = [
            create(CONTESTED, self.partitions, self.topic_setting),
            create(QUIET, 1, None),
            find(0),
            find(1),
            Call::commit("first"),
            Call::produce(CONTESTED, [(0, plain_batch(self.first_batch_bytes))]),
            Call::produce(QUIET, [(0, plain_batch(1))]),
        ];
        succeed_eventually(&mut transport, calls).await
    }

    /// Sends the parties' requests until one is refused. `restart` counts the earlier calls.
    pub async fn fill(&self, mut transport: impl Transport, restart: i32) -> Result<(), Failure> {
        log_in(&mut transport, "party").await?;
        let party = self.parties + restart;
        succeed_eventually(&mut transport, [(self.request)(party, 0)]).await?;
        for number in 1.. {
            if (self.request)(party, number).succeed(&mut transport).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Waits until a broker that has restarted serves the ordinary client's topic and groups.
    pub async fn await_restart(&self, mut transport: impl Transport) -> Result<(), Failure> {
        log_in(&mut transport, "party").await?;
        succeed_eventually(&mut transport, [Call::commit("first"), Call::fetch(QUIET, 1000)]).await
    }

    /// Runs a party until it fails, and returns why. `answered` gets the bytes of each request and
    /// its response.
    pub async fn run_party<T: Transport>(
        &self,
        connect: impl Fn() -> io::Result<T>,
        party: i32,
        pause: Duration,
        answered: impl Fn(usize),
    ) -> Result<(), Failure> {
        let mut connection = None;
        for number in 0.. {
            let call = (self.request)(party, number);
            let is_new = connection.is_none();
            let mut transport = connection.take().map_or_else(&connect, Ok)?;
            let exchange = async {
                if is_new {
                    log_in(&mut transport, "party").await?;
                }
                call.exchange(&mut transport, self.rate, self.burst_bytes).await
            };
            match exchange.await {
                Ok(response) => answered(call.frame.len() + response.len()),
                Err(_) if self.reconnects => {}
                Err(failure) => return Err(failure),
            }
            if self.reconnects {
                // With equal times, the same parties would always come when there is room.
                let step = [1, 3, 7, 9][party as usize % 4];
                let tenths = (party + number * step) as u32 % 10;
                T::sleep(VISIT).await;
                drop(transport);
                T::sleep(VISIT * tenths / 10).await;
            } else {
                connection = Some(transport);
            }
            T::sleep(pause).await;
        }
        Ok(())
    }

    /// Runs the ordinary client for the contest's span, and returns its longest wait.
    pub async fn run_ordinary<T: Transport>(&self, mut transport: T) -> Result<Duration, Failure> {
        log_in(&mut transport, self.ordinary_user).await?;
        let end = transport.now() + self.span;
        let mut longest = Duration::ZERO;
        while transport.now() < end {
            let write = Call::produce(QUIET, [(0, plain_batch(self.ordinary_bytes))]);
            let new_group = format!("ordinary-{}", transport.now().as_millis());
            let configure = Call::configure(QUIET, "retention.ms", "-1");
            for call in [write, Call::fetch(QUIET, 1000), Call::commit(&new_group), configure] {
                let began = transport.now();
                call.succeed(&mut transport).await?;
                longest = longest.max(transport.now() - began);
            }
            T::sleep(Duration::from_millis(500)).await;
        }
        Ok(longest)
    }
}

/// The bytes of the worst-served party, divided by the mean. That is 1 if none has had any.
pub fn least_share(served: &[usize]) -> f64 {
    let mean = served.iter().sum::<usize>() as f64 / served.len() as f64;
    served.iter().map(|bytes| *bytes as f64 / mean).fold(1.0, f64::min)
}
