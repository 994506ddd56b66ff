//! Logins at nodes that run as processes, for what needs a log or a cluster.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_user_scram_credentials::ScramCredentialUpsertion;
use ringlog_wire::sasl::scram::ScramHash::Sha256;

use super::sockets::{CONTROLLER, is_served};
use super::users::{alter, user};
use super::{SASL, authenticate, can_log_in, plain, scram, shake_hands};
use crate::common::cluster::Cluster;
use crate::common::process::Launch;
use crate::common::records::batch_of_size;
use crate::common::{Client, Dir, eventually, free_ports};

/// How to start node `id` with SASL on both listeners. The voters' ports begin at `first`.
fn launch(dir: &Dir, id: u16, first: SocketAddr, count: u16) -> Launch {
    let settings = format!("{SASL}{CONTROLLER}inter.broker.listener.name=IN");
    let file = dir.write(&format!("{id}.properties"), settings);
    let voter = |id| format!("{id}@127.0.0.1:{}", first.port() + id - 1);
    let voters = (1..=count).map(voter).collect::<Vec<_>>().join(",");
    let flags = format!(
        "--shards 1 --memory 64M --config {} --node-id {id} --voters {voters}",
        file.display()
    );
    Launch { flags: flags.leak(), data: Some(dir.path().join(id.to_string())), ..Launch::default() }
}

fn log_in(to: SocketAddr, name: &str) -> Client {
    let mut client = Client::connect(to);
    shake_hands(&mut client, 1, "PLAIN");
    assert_eq!(authenticate(&mut client, &plain(name)).error_code, ErrorCode::None);
    client
}

#[test]
fn clients_that_hold_much_memory_are_closed_and_users_are_served() {
    let dir = Dir::fresh();
    let controller = free_ports(1);
    let node = launch(&dir, 1, controller, 1).start();
    let unfinished = [&500_000u32.to_be_bytes()[..], &[0; 400_000]].concat();
    // One client may hold up to 16 MiB of input, at the broker and at the controller.
    let floods = [
        (node.address, 50, "which has not logged in"),
        (controller, 50, "it has not logged in, and memory is low"),
    ];
    let _clients = floods.map(|(address, count, line)| {
        let mut clients: Vec<_> = (0..count).map(|_| Client::connect(address)).collect();
        // The node may close a connection before all is written.
        for it in &mut clients {
            let _ = it.stream.write_all(&unfinished);
        }
        eventually(line, || node.lines_with(line).pop());
        clients
    });
    assert!(is_served(&mut log_in(controller, "alice")));
    let mut client = log_in(node.address, "alice");
    let topic = client.create("t", 1);
    assert_eq!(client.append(&topic, 0, batch_of_size(900_000)), 0);
}

#[test]
#[ignore = "takes seconds"]
fn a_controller_that_has_caught_up_ends_the_sessions_of_outdated_passwords() {
    let dir = Dir::fresh();
    let first = free_ports(3);
    let start = |id| launch(&dir, id, first, 3).start_unready();
    let third = || {
        let address = SocketAddr::new(first.ip(), first.port() + 2);
        eventually("the controller's port", || TcpStream::connect(address).ok());
        Client::connect(address)
    };
    let [one, two, three] = [1, 2, 3].map(start);
    let is_ready = || [&one, &two, &three].iter().all(|it| it.get("/ready").0 == 200);
    eventually("a cluster", || is_ready().then_some(()));
    let mut admin = log_in(one.address, "root");
    let mut set = |user: ScramCredentialUpsertion| {
        let mut is_set = || alter(&mut admin, &[], vec![user.clone()]) == [ErrorCode::None];
        eventually("the password", || is_set().then_some(()));
    };
    set(user("kept"));
    set(user("changed"));
    eventually("the users", || can_log_in(third(), Sha256, "changed", "new").then_some(()));
    drop(three);
    set(ScramCredentialUpsertion::new("changed", Sha256, &"newer".into(), b"salt"));
    drop((one, two));

    let _three = start(3);
    let [mut kept, mut changed] = ["kept", "changed"].map(|name| {
        let mut client = third();
        assert_eq!(scram(&mut client, Sha256, name, "new", "").error_code, ErrorCode::None);
        client
    });
    let _others = [1, 2].map(start);
    eventually("the new password", || {
        can_log_in(third(), Sha256, "changed", "newer").then_some(())
    });
    assert!(changed.is_closed());
    assert!(is_served(&mut kept));
}

/// Starts or restarts a node that logs in to brokers as `broker` and to controllers as
/// `controller`. Each user's password is its name.
fn start_as(cluster: &mut Cluster, id: u16, broker: &str, controller: &str) {
    if cluster.running.contains_key(&id) {
        cluster.kill(id);
    }
    let login = |listener: &str, user: &str| {
        format!(
            "listener.name.{listener}.scram-sha-512.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required username={user} \
             password={user};"
        )
    };
    cluster.listen = Some(format!("PLAINTEXT://{},PEERS://{}", cluster.address(id), free_ports(1)));
    cluster.settings = vec![
        "listener.security.protocol.map=PEERS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT".into(),
        "inter.broker.listener.name=PEERS".into(),
        "sasl.enabled.mechanisms=SCRAM-SHA-512".into(),
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512".into(),
        "sasl.mechanism.controller.protocol=SCRAM-SHA-512".into(),
        login("peers", broker),
        login("controller", controller),
    ];
    let file = cluster.dir.write(&format!("admin{id}.txt"), "admin");
    let flags = format!("--add-user admin --add-user-password-file {}", file.display());
    cluster.spawn(&flags, id, &[1, 2, 3]);
}

/// This is the procedure of `docs/operating/security.md`.
#[test]
#[ignore = "takes seconds"]
fn the_users_of_nodes_can_be_deleted_only_after_a_rotation() {
    const REFUSAL: &str = "Nodes log in to each other as this user";
    const OLD: [&str; 2] = ["broker", "controller"];
    let mut cluster = Cluster::new();
    for id in 1..=3 {
        start_as(&mut cluster, id, OLD[0], OLD[1]);
    }
    cluster.await_healthy(3);
    let cli = cluster.cli(1);
    cli.out("topic create --topic t --partitions 1 --config min.insync.replicas=3");
    let users = cli.out("user list");
    for name in OLD {
        cli.fails(&format!("user delete {name}"), 7, REFUSAL);
        cli.fails(&format!("user password {name}"), 7, REFUSAL);
        cli.feed(&format!("user password {name}"), name.as_bytes());
    }
    assert_eq!(cli.out("user list"), users);

    cli.feed("user add next", b"next");
    let is_active =
        |cluster: &Cluster| cluster.cli(1).json("cluster status")["quorum"]["leader"] == 3;
    for id in 1..=2 {
        start_as(&mut cluster, id, "next", "next");
        cluster.await_healthy(3);
    }
    // Neither the forwarding broker nor the active controller is to have the old users itself.
    // After its restart, node 3 has told that controller its users.
    loop {
        start_as(&mut cluster, 3, OLD[0], OLD[1]);
        cluster.await_healthy(3);
        if !is_active(&cluster) {
            break;
        }
    }
    for name in &OLD {
        cli.fails(&format!("user delete {name}"), 7, REFUSAL);
    }
    start_as(&mut cluster, 3, "next", "next");
    cluster.await_healthy(3);
    for name in &OLD {
        cli.out(&format!("user delete {name}"));
    }

    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in 1..=3 {
        start_as(&mut cluster, id, "next", "next");
    }
    cluster.await_healthy(3);
    cli.feed("produce --topic t", b"replicated\n");
}
