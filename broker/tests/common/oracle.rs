//! Runs a test against Ringlog or against Apache Kafka: with `RINGLOG_ORACLE=HOST:PORT` in the
//! environment, the test connects to that broker instead of starting one.
//!
//! The expected results were recorded from Apache Kafka 4.3.1. Cases in which Ringlog differs on
//! purpose list both results.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::produce::PartitionProduceResponse;

use super::client::{Client, Topic};
use super::{Broker, Options, eventually, now_ms};

/// The broker under test.
pub struct Target {
    broker: Option<Broker>,
    address: SocketAddr,
}

impl Target {
    /// Connects to the oracle if one is configured; otherwise starts Ringlog with 1 shard.
    pub fn start() -> Target {
        Target::start_with(Options::default())
    }

    /// Connects to the oracle if one is configured; otherwise starts Ringlog with these options.
    pub fn start_with(options: Options) -> Target {
        match std::env::var("RINGLOG_ORACLE") {
            Ok(address) => Target { broker: None, address: address.parse().expect("an address") },
            Err(_) => {
                let broker = Broker::start_with(options);
                let address = broker.address();
                Target { broker: Some(broker), address }
            }
        }
    }

    pub fn client(&self) -> Client {
        Client::connect(self.address)
    }

    /// Whether the broker under test is Apache Kafka.
    pub fn is_kafka(&self) -> bool {
        self.broker.is_none()
    }

    /// Creates a topic with 1 partition and these settings, and waits until it accepts writes.
    pub fn topic(&self, settings: &[(&str, &str)]) -> Topic {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("t-{}-{}-{count}", now_ms(), std::process::id());
        let mut client = self.client();
        let request = requests::create_topic(&name, 1, 1, settings.iter().copied());
        let response: CreateTopicsResponse = client.call(&create_topics::API, 7, &request);
        assert_eq!(response.topics[0].error_code, ErrorCode::None, "{response:?}");
        let topic = Topic { name, id: response.topics[0].topic_id };
        eventually("the topic is served", || {
            (client.offset_as(4, &topic, 0, -1).error_code == ErrorCode::None).then_some(())
        });
        topic
    }
}

/// A test case: one batch to produce to one partition, and the expected result.
pub struct Case {
    pub what: &'static str,
    pub version: i16,
    pub records: Vec<u8>,
    /// The expected response, in the notation of [`told`].
    pub expected: &'static str,
    /// Kafka's response, if Ringlog differs from it on purpose.
    pub kafka: Option<&'static str>,
}

/// A case that uses Produce v9 and expects the same result from Ringlog and Kafka.
pub fn case(what: &'static str, records: Vec<u8>, expected: &'static str) -> Case {
    Case { what, version: 9, records, expected, kafka: None }
}

impl Case {
    pub fn version(self, version: i16) -> Case {
        Case { version, ..self }
    }

    pub fn but_kafka_says(self, kafka: &'static str) -> Case {
        Case { kafka: Some(kafka), ..self }
    }
}

/// Summarizes a response as the error name, followed by up to 3 parts: `@offset` if the base offset
/// is not the usual one (the log end offset `end`, or -1 after an error), `+time` if the response
/// has a log append time, and the indexes of the records that caused the error.
pub fn told(response: &PartitionProduceResponse, end: i64) -> String {
    let mut text = response.error_code.name().to_string();
    let expected = if response.error_code == ErrorCode::None { end } else { -1 };
    if response.base_offset != expected {
        text += &format!(" @{}", response.base_offset);
    }
    if response.log_append_time_ms >= 0 {
        text += " +time";
    }
    if !response.record_errors.is_empty() {
        let records: Vec<_> = response.record_errors.iter().map(|it| it.batch_index).collect();
        text += &format!(" {records:?}");
    }
    text
}

/// Produces each case's batch with acks=all, and compares the response with the expected one.
pub fn check(target: &Target, topic: &Topic, cases: Vec<Case>) {
    let mut client = target.client();
    let mut wrong = Vec::new();
    for Case { what, version, records, expected, kafka } in cases {
        let end = client.offset_as(4, topic, 0, -1).offset;
        let response = client.produce_as(version, -1, topic, 0, records);
        let expected = kafka.filter(|_| target.is_kafka()).unwrap_or(expected);
        let found = told(&response, end);
        // Only Ringlog must send an error message. Kafka sends one for few of these errors.
        let says_why = version < 8
            || response.error_code == ErrorCode::None
            || response.error_message.is_some();
        assert!(says_why || target.is_kafka(), "{what}: refused without a word");
        if found != expected {
            let why = response.error_message.unwrap_or_default();
            wrong.push(format!("{what}: {found}, expected {expected}; {why}"));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}
