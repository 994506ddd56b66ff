//! The ids that new ACLs get.

use ringlog_metadata::access::acls::{ALLOW, LITERAL};
use ringlog_wire::api::create_acls::{AclCreation, CreateAclsRequest};
use ringlog_wire::message::Message;

use super::*;

/// Creates an ACL for each topic, with these random ids.
fn create(controller: &mut Controller, topics: &[&str], random: &[u128]) {
    let creation = |topic: &&str| AclCreation {
        resource_type: 2,
        resource_name: (*topic).into(),
        resource_pattern_type: LITERAL,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 3,
        permission_type: ALLOW,
    };
    let request = CreateAclsRequest { creations: topics.iter().map(creation).collect() };
    let mut random = random.iter();
    let ids = &mut || id(*random.next().expect("no more is drawn"));
    assert_eq!(controller.create_acls(NOW_MS, &request, ids, &mut Vec::new()).errors(), []);
}

#[test]
fn the_ids_of_one_request_are_consecutive_and_skip_those_that_are_taken() {
    let controller = &mut serving().0;
    create(controller, &["a", "b"], &[12]);
    create(controller, &["c", "d", "e", "f"], &[10, 20]);
    let found = controller.image().acls.all().map(|acl| (acl.id, acl.resource_name.as_str()));
    let expected = [(10, "c"), (11, "d"), (12, "a"), (13, "b"), (20, "e"), (21, "f")];
    assert_eq!(Vec::from_iter(found), expected.map(|(number, topic)| (id(number), topic)));
}
