//! No request makes a node read a file of the caller's choice, or send a secret to an address of
//! the caller's choice. `tls.rs` has the same for key stores.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use ringlog_wire::api::add_raft_voter::{self, AddRaftVoterRequest};
use ringlog_wire::api::quorum::{Listener, StatusResponse};
use ringlog_wire::{ErrorCode, Uuid};

use crate::common::cli::Cli;
use crate::common::cluster::Cluster;
use crate::common::process::{Launch, Process};
use crate::common::{Client, Dir, wait_until};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// A server that only shows whether somebody has connected to it.
struct Mock(TcpListener);

impl Mock {
    fn start() -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Mock(listener)
    }

    fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    #[track_caller]
    fn assert_unvisited(&self) {
        assert_eq!(self.0.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

/// Starts a source that needs a login, and writes that login into the file `source`.
fn start_source(dir: &Dir) -> (Process, PathBuf) {
    let users = format!("{PLAIN} user_mirror=\"hunter2\";");
    let environment = vec![
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:SASL_PLAINTEXT".into()),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN".into()),
        ("KAFKA_LISTENER_NAME_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG", users),
    ];
    let source = Launch { flags: "--shards 1 --memory 128M", environment, ..Launch::default() };
    let source = source.start();
    let file = dir.write("source", login_for(source.address));
    let produce = format!("produce orders --command-config {}", file.display());
    assert_eq!(Cli(source.address.to_string()).run(&produce, b"a\n").0, 0);
    (source, file)
}

fn login_for(address: SocketAddr) -> String {
    format!(
        "bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={PLAIN} username=\"mirror\" password=\"hunter2\";\n"
    )
}

fn start_target(listed: &str) -> (Process, Cli) {
    let environment = vec![("RINGLOG_MIRROR_CONFIGS", listed.into())];
    let target = Launch { flags: "--shards 1 --memory 128M", environment, ..Launch::default() };
    let target = target.start();
    let cli = Cli(target.address.to_string());
    (target, cli)
}

#[test]
fn a_mirrors_login_goes_only_to_the_addresses_in_its_file() {
    let dir = Dir::fresh();
    let (source, file) = start_source(&dir);
    let (_target, cli) = start_target(&file.display().to_string());
    let create = format!("mirror create old --topics orders --source-config {}", file.display());
    let mock = Mock::start();
    cli.fails(&format!("{create} --source {}", mock.address()), 2, "its login is not for");
    cli.out(&format!("{create} --source {}", source.address));
    for addresses in [mock.address().to_string(), format!("{},{}", source.address, mock.address())]
    {
        cli.fails(&format!("mirror alter old --source {addresses}"), 2, "its login is not for");
    }
    wait_until("the copy", || cli.attempt("consume orders").is_ok_and(|out| out == "a\n"));
    mock.assert_unvisited();
}

#[test]
fn a_mirror_reads_only_the_files_that_the_node_lists() {
    let dir = Dir::fresh();
    let mock = Mock::start();
    dir.write("other-app.properties", login_for(mock.address()));
    let folder = dir.path().display();
    let (_target, cli) = start_target(&format!("{folder}/listed,/dev/zero"));
    let create = format!("mirror create old --topics .* --source {}", mock.address());
    // The refusal does not tell whether a file exists.
    for path in ["other-app.properties", "listed/../other-app.properties", "missing"] {
        let words = format!("{create} --source-config {folder}/{path}");
        cli.fails(&words, 2, "it is not in this broker's --mirror-configs");
    }
    cli.fails(&format!("{create} --source-config /dev/zero"), 2, "no regular file");
    assert_eq!(cli.out("mirror list --json"), "[]\n");
    mock.assert_unvisited();
}

#[test]
fn an_administrator_cannot_send_the_voters_to_any_address() {
    let mut cluster = Cluster::new();
    cluster.settings = vec![
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".into(),
        "allow.everyone.if.no.acl.found=true".into(),
    ];
    cluster.start(1, &[1]);
    cluster.await_healthy(1);
    let rights = "--operation Alter --operation Describe";
    cluster.cli(1).out(&format!("acl add --allow-principal User:ANONYMOUS --cluster {rights}"));
    let mock = Mock::start();
    let listener = Listener {
        name: "CONTROLLER".into(),
        host: "127.0.0.1".into(),
        port: mock.address().port(),
    };
    let request = AddRaftVoterRequest {
        timeout_ms: 1000,
        voter_id: 2,
        voter_directory_id: Uuid([7; 16]),
        listeners: vec![listener],
        ..Default::default()
    };
    let mut client = Client::connect(cluster.controller_address(1));
    let response: StatusResponse = client.call(&add_raft_voter::API, 0, &request);
    assert_eq!(response.error_code, ErrorCode::InvalidRequest, "{response:?}");
    assert!(format!("{response:?}").contains("has not registered with these addresses"));
    mock.assert_unvisited();
}
