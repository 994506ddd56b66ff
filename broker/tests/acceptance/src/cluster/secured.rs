//! A sandboxed cluster with SASL_SSL and ACLs on every listener, for `chaos --secure` and
//! `monitoring`.
//!
//! Nodes and Kafka's tools log in with PLAIN as super users. The workload has no rights but those
//! of its ACLs: its Java clients and the load generator log in with SCRAM, and librdkafka with
//! PLAIN. The clients find their settings through the variables of [`environment`].

use std::path::PathBuf;

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use super::harness::{Cluster, FIRST_CONTROLLER, require};
use super::sandbox::host;
use super::tools;
use crate::authority::Authority;
pub use crate::authority::VALID_DAYS;
use crate::promises::Promises;

/// The name of the brokers' listener.
pub const LISTENER: &str = "SECURED";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
/// The PLAIN users. Each has its name as its password. The stranger never gets a right.
const USERS: &str = "user_node=node user_admin=admin user_rdkafka=rdkafka user_stranger=stranger";
const FOLDER: &str = "secrets";

/// The variables that point the clients to their settings.
pub fn environment(workspace: &Workspace) -> Result<Vec<(&'static str, PathBuf)>, Failure> {
    let folder = TemporaryFolder::path_in(&std::path::absolute(workspace.work())?, FOLDER);
    Ok(vec![
        ("RINGLOG_COMMAND_CONFIG", folder.join("java.properties")),
        ("KCAT_CONFIG", folder.join("rdkafka.properties")),
    ])
}

/// The keys, certificates and client settings of a cluster.
pub struct Secrets(Authority);

impl Secrets {
    /// Makes a certificate authority, the nodes' certificate and the clients' settings.
    pub fn new(workspace: &Workspace) -> Result<Self, Failure> {
        let secrets = Self(Authority::new(workspace.work(), FOLDER)?);
        secrets.issue(VALID_DAYS)?;
        let ca = secrets.0.file("ca.pem");
        let java = |mechanism: &str, module: &str, user: &str| {
            format!(
                "security.protocol=SASL_SSL\nssl.truststore.type=PEM\n\
                 ssl.truststore.location={ca}\nsasl.mechanism={mechanism}\n\
                 sasl.jaas.config={module} username={user} password={user};\n"
            )
        };
        let rdkafka = format!(
            "security.protocol=SASL_SSL\nssl.ca.location={ca}\nsasl.mechanism=PLAIN\n\
             sasl.username=rdkafka\nsasl.password=rdkafka\n"
        );
        for (name, text) in [
            ("admin", java("PLAIN", PLAIN, "admin")),
            ("stranger", java("PLAIN", PLAIN, "stranger")),
            ("java", java("SCRAM-SHA-512", SCRAM, "java")),
            ("rdkafka", rdkafka),
        ] {
            secrets.0.write(&format!("{name}.properties"), &text)?;
        }
        Ok(secrets)
    }

    /// The path of a user's properties file.
    pub fn client(&self, user: &str) -> String {
        self.0.file(&format!("{user}.properties"))
    }

    /// The security settings of every node.
    pub fn settings(&self) -> Vec<String> {
        let plain = format!("plain.sasl.jaas.config={PLAIN} username=node password=node {USERS};");
        let brokers = format!("listener.name.{}", LISTENER.to_lowercase());
        vec![
            format!("listener.security.protocol.map={LISTENER}:SASL_SSL,CONTROLLER:SASL_SSL"),
            format!("inter.broker.listener.name={LISTENER}"),
            "controller.listener.names=CONTROLLER".into(),
            "ssl.keystore.type=PEM".into(),
            format!("ssl.keystore.location={}", self.0.file("node.pem")),
            "ssl.truststore.type=PEM".into(),
            format!("ssl.truststore.location={}", self.0.file("ca.pem")),
            "sasl.enabled.mechanisms=PLAIN".into(),
            "sasl.mechanism.inter.broker.protocol=PLAIN".into(),
            "sasl.mechanism.controller.protocol=PLAIN".into(),
            format!("listener.name.controller.{plain}"),
            format!("{brokers}.{plain}"),
            format!("{brokers}.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512"),
            format!("{brokers}.scram-sha-512.sasl.jaas.config={SCRAM};"),
            // Sessions are short, so that every connection logs in again many times.
            "connections.max.reauth.ms=45000".into(),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".into(),
            "super.users=User:node;User:admin".into(),
        ]
    }

    /// Replaces the key and the certificate that all nodes use, and returns the certificate.
    pub fn issue(&self, days: u32) -> Result<String, Failure> {
        let ids = (1..=9).chain(FIRST_CONTROLLER..FIRST_CONTROLLER + 9);
        let names: Vec<_> = ids.map(|id| format!("IP:{}", host(id))).collect();
        self.0.issue_for(days, "node", &names.join(","))
    }

    /// The path of one of the files.
    pub fn file(&self, name: &str) -> String {
        self.0.file(name)
    }
}

/// Creates the workload's SCRAM user and its ACLs, with Kafka's tools.
pub fn admit_workload(cluster: &mut Cluster<'_>) -> Result<(), Failure> {
    let user = "--entity-type users --entity-name java";
    cluster.tool(
        tools::CONFIGS,
        &format!("--alter {user} --add-config SCRAM-SHA-512=[password=java]"),
    )?;
    let allow = "--add --allow-principal User:java --allow-principal User:rdkafka";
    let rights = "--operation Read --operation Write --operation Describe";
    cluster.tool(tools::ACLS, &format!("{allow} {rights} --topic *"))?;
    cluster.tool(tools::ACLS, &format!("{allow} --operation Read --group *"))?;
    cluster.tool(tools::ACLS, &format!("{allow} --operation Write --transactional-id *")).map(drop)
}

/// Gives the brokers a new certificate as Kafka's manual says, and waits until each presents it.
pub fn change_certificates(cluster: &mut Cluster<'_>, secrets: &Secrets) -> Result<(), Failure> {
    let certificate = secrets.issue(VALID_DAYS)?;
    let setting = format!("listener.name.{}.ssl.keystore.location", LISTENER.to_lowercase());
    for id in cluster.ids() {
        let change = format!("--add-config {setting}={}", secrets.0.file("node.pem"));
        let change = format!("--alter --entity-type brokers --entity-name {id} {change}");
        cluster.wait_until("a broker presents its new certificate", |cluster| {
            cluster.tool(tools::CONFIGS, &change)?;
            let shown = secrets.0.openssl(&format!("s_client -connect {}", cluster.address(id)))?;
            require(shown.contains(certificate.trim()), format!("broker {id} has the old one"))
        })?;
    }
    Ok(())
}

/// Checks that every broker hides its topics from a user without rights.
pub fn check_stranger(
    cluster: &mut Cluster<'_>,
    secrets: &Secrets,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut seen = 0;
    for id in cluster.ids() {
        let address = cluster.address(id);
        let file = secrets.client("stranger");
        let arguments = format!("--bootstrap-server {address} --command-config {file} --list");
        seen += cluster.plain_tool(tools::TOPICS, &arguments)?.split_whitespace().count();
    }
    promises.exactly("topics that a user without rights sees", seen as u64, 0);
    Ok(())
}
