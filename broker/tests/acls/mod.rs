//! Authorization. All clients here are `User:ANONYMOUS`, and the ACLs tell them apart by their
//! addresses: the administrator is 127.0.0.1, and every other client has an address of its own.

mod administering;
mod cases;
mod holes;
mod matrix;
mod quotas;
mod streams;
mod transactions;

use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use ringlog_metadata::access::acls::{ALLOW, ANY, LITERAL};
use ringlog_metadata::access::{AclOperation, Resource, ResourceKind};
use ringlog_wire::api::create_acls::{self, AclCreation, CreateAclsRequest, CreateAclsResponse};
use ringlog_wire::api::delete_acls::{
    self, DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse,
};
use ringlog_wire::message::Message;
use socket2::{Domain, Socket, Type};

use crate::common::{Broker, Client, Options, TIMEOUT, free_ports};

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// This lets the administrator create the first ACLs, which then cover every resource.
const OPEN_AT_FIRST: &str = "allow.everyone.if.no.acl.found=true";

/// The address of the client in tests that need only one.
const GUEST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// An operation on a resource.
type Need = (AclOperation, Resource<'static>);

/// Starts a node with 2 shards and a controller listener, on which only 127.0.0.1 has rights.
fn start() -> Broker {
    start_with(&[])
}

/// Like [`start`], with further settings.
fn start_with(settings: &[&'static str]) -> Broker {
    let broker = Broker::start_with(Options {
        set: [
            AUTHORIZER,
            OPEN_AT_FIRST,
            "offsets.topic.num.partitions=2",
            "transaction.state.log.num.partitions=2",
            "share.coordinator.state.topic.num.partitions=2",
            "group.initial.rebalance.delay.ms=0",
        ]
        .iter()
        .chain(settings)
        .copied()
        .collect(),
        http: "127.0.0.1:0",
        controller: Some(free_ports(1)),
        ..Options::two_shards()
    });
    close_to_others(&mut broker.client());
    broker
}

fn close_to_others(admin: &mut Client) {
    let all = ResourceKind::EACH.map(|kind| match kind {
        ResourceKind::Cluster => Resource::CLUSTER,
        _ => Resource { kind, name: "*" },
    });
    create(admin, all.map(|it| acl(Ipv4Addr::LOCALHOST, ALLOW, AclOperation::All, it)).into());
}

fn acl(
    host: Ipv4Addr,
    permission_type: i8,
    operation: AclOperation,
    of: Resource<'_>,
) -> AclCreation {
    AclCreation {
        resource_type: of.kind as i8,
        resource_name: of.name.into(),
        resource_pattern_type: LITERAL,
        principal: "User:ANONYMOUS".into(),
        host: host.to_string().into(),
        operation: operation as i8,
        permission_type,
    }
}

fn create(admin: &mut Client, creations: Vec<AclCreation>) {
    let response: CreateAclsResponse =
        admin.call(&create_acls::API, 3, &CreateAclsRequest { creations });
    assert_eq!(response.errors(), []);
}

/// Gives [`GUEST`] these rights.
fn grant(broker: &Broker, needs: &[Need]) {
    create(
        &mut broker.client(),
        needs.iter().map(|&(operation, of)| acl(GUEST, ALLOW, operation, of)).collect(),
    );
}

/// A filter for all ACLs of [`GUEST`].
fn of_guest() -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: Some(GUEST.to_string()),
        operation: ANY,
        permission_type: ANY,
    }
}

/// Takes all rights from [`GUEST`].
fn revoke(broker: &Broker) {
    let request = DeleteAclsRequest { filters: vec![of_guest()] };
    let response: DeleteAclsResponse = broker.client().call(&delete_acls::API, 3, &request);
    assert_eq!(response.errors(), []);
}

pub fn connect(from: Ipv4Addr, to: SocketAddr) -> Client {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from((from, 0)).into()).expect("all of 127.0.0.0/8 is local");
    socket.connect(&to.into()).expect("the broker listens");
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    Client::of(stream)
}

fn guest(broker: &Broker) -> Client {
    connect(GUEST, broker.address())
}

/// A message with these fields, and the defaults of all others.
macro_rules! with {
    ($kind:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let message = $kind { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}
use with;
