//! A flood of failed logins must leave the broker's memory, descriptors and log small.

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::time::Instant;

use ringlog_testkit::Failure;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::sasl_authenticate::{
    self, SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ringlog_wire::api::sasl_handshake::{self, SaslHandshakeRequest};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;

use super::harness::{Harness, MIB, settled_resident};
use super::socket;

/// The logins that are in progress at once. The broker answers each after 100 ms.
const AT_ONCE: u64 = 1000;
/// The rounds of [`AT_ONCE`] logins that run before the first measurement.
const WARM_UP_ROUNDS: u64 = 3;
/// The limit on the growth of resident memory. It is 8 bytes for each of a million logins.
const GROWTH_MIB_MAX: f64 = 8.0;
/// A shard writes 20 lines per second, and one that counts the rest.
const LINES_PER_SECOND_MAX: f64 = 21.0;
const SETTINGS: [&str; 3] = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
    "listener.name.plaintext.plain.sasl.jaas.config=\
     org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=secret;",
];
/// The settings of a client that knows its password.
const ALICE: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
    org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=alice password=secret;";

/// Counts the descriptors of a process. A journal's are left out, because the records of the
/// probing client make it open a second file after some seconds.
fn descriptors_without_journals(process_id: u32) -> Result<usize, Failure> {
    let entries = fs::read_dir(format!("/proc/{process_id}/fd"))?;
    let targets = entries.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    Ok(targets.filter(|path| !path.to_string_lossy().contains("/ringlog.journal")).count())
}

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let setup = harness.setup(&folder, &["--memory", "128M"], &SETTINGS);
    let server = setup.start()?;
    let properties = folder.path().join("alice.properties");
    fs::write(&properties, ALICE)?;
    let prober = setup.probe(properties.to_str())?;
    let log = server.log.clone();
    let lines = || fs::read_to_string(&log).map(|text| text.lines().count() as f64);
    for round in 0..WARM_UP_ROUNDS {
        fail_round(setup.address(), round)?;
    }
    let memory = settled_resident(&server)?;
    let descriptors = descriptors_without_journals(server.id())?;
    let lines_before = lines()?;
    let begun = Instant::now();
    let mut refused = 0;
    let rounds = harness.pace.failed_logins.div_ceil(AT_ONCE);
    for round in 0..rounds {
        refused += fail_round(setup.address(), WARM_UP_ROUNDS + round)?;
    }
    let after = settled_resident(&server)?;
    let lines_after = lines()?;
    let seconds = begun.elapsed().as_secs_f64();
    let promises = &mut harness.promises;
    promises.exactly("logins that got SASL_AUTHENTICATION_FAILED", refused, rounds * AT_ONCE);
    promises.note("time", format!("{seconds:.0} s"));
    promises
        .note("memory before and after", format!("{:.1}, {:.1} MiB", memory / MIB, after / MIB));
    promises.at_most("growth of memory", (after - memory) / MIB, GROWTH_MIB_MAX, "MiB");
    promises.note("log lines before and after", format!("{lines_before}, {lines_after}"));
    let lines_max = LINES_PER_SECOND_MAX * (seconds + 2.0);
    promises.at_most("new log lines", lines_after - lines_before, lines_max, "lines");
    let left = descriptors_without_journals(server.id())?.saturating_sub(descriptors);
    promises.exactly("descriptors left behind", left as u64, 0);
    prober.finish(&mut harness.promises)?;
    server.stop()
}

/// Makes [`AT_ONCE`] logins, each under a new name. Returns how many were refused as they must be.
fn fail_round(address: SocketAddr, round: u64) -> Result<u64, Failure> {
    let mut pending = Vec::new();
    for number in round * AT_ONCE..(round + 1) * AT_ONCE {
        let (mechanism, messages) = match number % 2 {
            0 => ("PLAIN", vec![format!("\0user-{number}\0wrong")]),
            _ => ("SCRAM-SHA-512", vec![format!("n,,n=user-{number},r=a"), "c=biws,r=a,p=".into()]),
        };
        let request = SaslHandshakeRequest { mechanism: mechanism.into() };
        let answers = messages.len();
        let mut frames =
            encode_request(&sasl_handshake::API, 1, 0, None, |it| request.write(1, it));
        for message in messages {
            let api = &sasl_authenticate::API;
            let request = SaslAuthenticateRequest { auth_bytes: message.into() };
            frames.extend(encode_request(api, 1, 0, None, |out| request.write(1, out)));
        }
        let mut stream = socket::connect(address)?;
        stream.write_all(&frames)?;
        pending.push((stream, answers));
    }
    let mut refused = 0;
    for (mut stream, answers) in pending {
        for _ in 0..answers {
            socket::read_frame(&mut stream)?;
        }
        let last = socket::read_frame(&mut stream)?;
        let response = SaslAuthenticateResponse::read(1, last.get(4..).unwrap_or_default())?;
        refused += u64::from(response.error_code == ErrorCode::SaslAuthenticationFailed);
    }
    Ok(refused)
}
