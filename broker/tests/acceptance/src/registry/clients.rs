//! Each of Confluent's libraries writes a message in each format, with the schema's id in front and
//! with its GUID in a header. All libraries and `ringlog consume` must read all of those messages.
//! Java's library takes part only with Avro and the id in front.
//!
//! The programs are in `clients/registry` and `clients/registry-java`. They take the registry's URL
//! and a step, and find their input in `cases.json`. Python runs first, and compiles
//! `descriptors.pb` for the others.
//!
//! | step | what the program does |
//! |--|--|
//! | `write` | checks its registry client, and prints a JSON array with each case's `message` |
//! | `read` | prints a JSON array with the value that it finds in each case's `message` |

use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_testkit::process::output_of;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, now_ms};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use serde_json::{Value, json};

use crate::broker::{Kind, Setup};
use crate::clients::install::{self, RegistryClient};
use crate::cluster::harness::require;
use crate::connection::Connection;
use crate::promises::Promises;

const FORMATS: &str = include_str!("../../../clients/registry/formats.json");

/// Runs the part.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "clients";
    let clients = &install::registry(workspace)?;
    let folder = TemporaryFolder::new(workspace.work(), "registry-clients")?;
    let setup = Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path());
    let broker = setup.start()?;
    let url = format!("http://{}", setup.http_address());
    let call = |client: &RegistryClient, step, cases: &[Value]| -> Result<Vec<Value>, Failure> {
        folder.write("cases.json", serde_json::to_vec(cases)?);
        let mut command = Command::new(&client.command[0]);
        command.args(&client.command[1..]).arg(&url).arg(step).current_dir(folder.path());
        let answers: Vec<Value> = serde_json::from_str(&output_of(&mut command)?)?;
        require(answers.len() == cases.len(), format!("{} has skipped a case", client.name))?;
        Ok(answers)
    };

    let mut written = Vec::new();
    for client in clients {
        let cases = supported_by(client, &cases(client.name)?);
        for (message, mut case) in call(client, "write", &cases)?.into_iter().zip(cases) {
            case["message"] = message;
            let has_header = case["message"]["header"].is_string();
            require(case["inHeader"] == has_header, format!("the id is misplaced: {case}"))?;
            written.push(case);
        }
    }
    for client in clients {
        let name = format!("{} {}", client.name, client.version);
        let readable = supported_by(client, &written);
        compare(&name, &call(client, "read", &readable)?, &readable, promises);
    }
    let printed = written.iter().map(|case| consume(&setup, case));
    compare("ringlog consume", &printed.collect::<Result<Vec<_>, _>>()?, &written, promises);
    broker.stop()
}

fn cases(writer: &str) -> Result<Vec<Value>, Failure> {
    let mut cases = Vec::new();
    for mut case in serde_json::from_str::<Vec<Value>>(FORMATS)? {
        for in_header in [false, true] {
            case["topic"] = json!(format!("{writer}-{}", cases.len()));
            case["inHeader"] = json!(in_header);
            cases.push(case.clone());
        }
    }
    Ok(cases)
}

/// The cases that a client can write and read. Java's client comes from a jar of Flink, which has
/// only Avro and knows no GUIDs.
fn supported_by(client: &RegistryClient, cases: &[Value]) -> Vec<Value> {
    let mut supported = cases.to_vec();
    if client.name == "Java" {
        supported.retain(|case| case["format"] == "AVRO" && case["inHeader"] == false);
    }
    supported
}

/// Writes a case's message to its topic, and returns what `ringlog consume` prints.
fn consume(setup: &Setup<'_>, case: &Value) -> Result<Value, Failure> {
    let topic = case["topic"].as_str().expect("each case has a topic");
    let bytes = |name| case["message"][name].as_str().map(|it| STANDARD.decode(it)).transpose();
    let guid = bytes("header")?;
    let header = guid.as_deref().map(|it| ("__value_schema_id", Some(it)));
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.push(now_ms(), None, bytes("payload")?.as_deref(), header.as_slice());
    let mut connection = Connection::open(setup.address())?;
    connection.create(topic, 1, "")?;
    connection.append(topic, batch.finish())?;
    let mut command = Command::new(setup.workspace.binaries().join("ringlog"));
    command.args(["consume", topic, "--bootstrap-server", &setup.address().to_string()]);
    let text = output_of(&mut command)?;
    Ok(serde_json::from_str(&text).unwrap_or(Value::String(text)))
}

fn compare(reader: &str, found: &[Value], cases: &[Value], promises: &mut Promises) {
    let mut right = 0;
    for (found, case) in found.iter().zip(cases) {
        if *found == case["value"] {
            right += 1;
        } else {
            println!("  {reader} reads {found} in {case}");
        }
    }
    promises.exactly(&format!("messages that {reader} reads"), right, cases.len() as u64);
}
