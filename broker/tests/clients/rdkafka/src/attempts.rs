//! Writes and reads with TLS and SASL. `broker/tests/clients/README.md` describes the file and the
//! output.

use std::error::Error;
use std::fs;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant, SystemTime};

use rdkafka::client::OAuthToken;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Message};

use crate::Answer;
use crate::broker::name;

const TIME_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Gives a client its token, and passes on what the client reports.
struct Reporter {
    token: String,
    outcomes: Sender<String>,
}

impl ClientContext for Reporter {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let lifetime_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as i64 + 3_600_000;
        Ok(OAuthToken { token: self.token.clone(), principal_name: "any".into(), lifetime_ms })
    }

    fn error(&self, error: KafkaError, _: &str) {
        let _ = self.outcomes.send(name(&error));
    }
}

impl ConsumerContext for Reporter {}

impl ProducerContext for Reporter {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let outcome = result.as_ref().map_or_else(|(error, _)| name(error), |_| "written".into());
        let _ = self.outcomes.send(outcome);
    }
}

/// Makes the attempts of a file.
pub fn play(path: &str) {
    for line in fs::read_to_string(path).expect("a file of attempts").lines() {
        println!("outcome: {}", attempt(line).unwrap_or_else(|failure| failure.to_string()));
    }
}

fn attempt(line: &str) -> Answer {
    let [action, topic, group, file] = line.split('\t').collect::<Vec<_>>()[..] else {
        return Err("a malformed attempt".into());
    };
    let mut config = ClientConfig::new();
    for (key, value) in fs::read_to_string(file)?.lines().filter_map(|it| it.split_once('=')) {
        config.set(key, value);
    }
    let (sender, outcomes) = channel();
    let token = config.get("sasl.password").unwrap_or_default().to_string();
    let reporter = Reporter { token, outcomes: sender.clone() };
    if action == "produce" {
        let producer: BaseProducer<Reporter> = config.create_with_context(reporter)?;
        producer.send(BaseRecord::<str, str>::to(topic).payload(topic)).map_err(|it| it.0)?;
        return first(&outcomes, || producer.poll(POLL_INTERVAL));
    }
    config.set("group.id", group).set("auto.offset.reset", "earliest");
    let consumer: BaseConsumer<Reporter> = config.create_with_context(reporter)?;
    consumer.subscribe(&[topic])?;
    first(&outcomes, || {
        let Some(polled) = consumer.poll(POLL_INTERVAL) else { return };
        let _ = sender.send(match polled {
            Ok(it) => format!("read {}", String::from_utf8_lossy(it.payload().unwrap_or_default())),
            Err(error) => name(&error),
        });
    })
}

/// Polls until the client reports something that the broker has caused.
fn first(outcomes: &Receiver<String>, poll: impl Fn()) -> Answer {
    let deadline = Instant::now() + TIME_MAX;
    while Instant::now() < deadline {
        poll();
        if let Some(outcome) = outcomes.try_iter().find(|it| it != "AllBrokersDown") {
            return Ok(outcome);
        }
    }
    Err("timed out".into())
}
