//! Logins that end long before their connections do (KIP-368).

use std::sync::Arc;
use std::time::Duration;

use ringlog_client::{BootstrapServers, BrokerClient};
use ringlog_testkit::TemporaryFolder;
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::login::SaslCredentials;

use crate::cli::{Site, output};
use crate::{Broker, assert_has, run};

const LIFETIME: Duration = Duration::from_millis(100);
const PROPERTIES: &str = "security.protocol=SASL_PLAINTEXT
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
username=\"alice\" password=\"alice-secret\";
";

fn start() -> Broker {
    let broker = Broker::start(1);
    broker.state().login_lifetime = Some(LIFETIME);
    broker
}

#[test]
fn producers_and_consumers_outlive_their_logins_without_a_lost_connection() {
    let broker = start();
    // With two requests in flight, 100 batches take at least five lifetimes.
    broker.state().delay = LIFETIME / 10;
    let folder = TemporaryFolder::empty();
    let file = folder.path().join("client.properties");
    std::fs::write(&file, PROPERTIES).unwrap();
    // A fetch gets only one batch, so a consumer that lags behind needs as many requests.
    let line = "--partitions 1 --messages 100 --batch-messages 1 --inflight 2 --groups 2 --verify \
                --partition-max-bytes 1 --drain 600";
    let counts = run(&broker, &format!("{line} --command-config {}", file.display())).counts;
    assert_eq!(counts.verification.unwrap().verified, 200);
    assert_eq!((counts.reconnections, counts.retries), (0, 0));
    assert!(counts.errors.is_empty(), "{:?}", counts.errors);
    let state = broker.state();
    assert_eq!(state.lapsed_logins, 0);
    for api in ["Produce", "Fetch"] {
        assert!(state.served_after_renewal.contains(api), "{api}");
    }
}

#[test]
fn the_blocking_client_renews_its_login_on_the_same_connection() {
    let broker = start();
    let credentials =
        SaslCredentials::of_password(SaslMechanism::Plain, "alice", "alice-secret".into());
    let bootstrap = BootstrapServers::new(&broker.addresses[0].to_string())
        .with_credentials(Some(Arc::new(credentials)));
    let mut client = BrokerClient::connect(&bootstrap).unwrap();
    for renewals in 1..=3 {
        std::thread::sleep(LIFETIME);
        let response: MetadataResponse =
            client.call(&metadata::API, &MetadataRequest::default()).unwrap();
        assert_eq!(response.brokers.len(), 1);
        let state = broker.state();
        assert_eq!((state.connections, state.renewals), (1, renewals));
    }
}

#[test]
fn each_broker_of_a_comparison_gets_only_its_own_login() {
    let site = Site::new();
    // The site's broker fails at a login, and this one without one.
    let secured = Broker::start(1);
    secured.state().login_lifetime = Some(Duration::from_secs(600));
    site.1.write("alice", PROPERTIES);
    let line = format!(
        "compare --vary broker=open@HERE,secured@{} --warmup=0 --messages 16 --producers 1 \
         --rounds 1 --output out --vary command-config=",
        secured.addresses[0]
    );
    let refusal = output(site.start(&format!("{line}/dev/null,alice,alice")), 2);
    assert_has(&refusal, "one file for each broker");
    let text = output(site.start(&format!("{line}/dev/null,alice")), 0);
    assert_has(&text, "compared with open, secured cannot");
    assert_eq!(secured.state().lapsed_logins, 0);
}
