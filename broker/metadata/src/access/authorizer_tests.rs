//! Compares the authorizer and its index with a model that reads every ACL for every question.

use std::net::IpAddr;

use ringlog_wire::Uuid;
use ringlog_wire::api::delete_acls::DeleteAclsFilter;

use super::acls::{ALLOW, ANY, Acl, Acls, DENY, LITERAL, MATCH, PREFIXED, host_text};
use super::{
    AclOperation, Authorizer, ClientRights, Principal, Resource, ResourceKind, filter, super_users,
};

const NAMES: [&str; 12] =
    ["*", "a", "ab", "abc", "abd", "ab*", "*a", "b", "h", "\u{e9}", "\u{e8}a", "hardcode"];
const PRINCIPALS: [&str; 6] = ["User:alice", "User:bob", "User:*", "Group:alice", "Group:*", "*"];
const HOSTS: [&str; 6] = ["*", "*", "10.0.0.1", "0:0:0:0:0:0:0:1", "::1", "10.0.0.0/8"];

/// Kafka's rules, written down without an index.
struct Model<'a> {
    acls: &'a [Acl],
    authorizer: &'a Authorizer,
    principal: &'a Principal,
    host: IpAddr,
}

fn covers(acl: &Acl, name: &str) -> bool {
    match acl.pattern_type {
        LITERAL => acl.resource_name == name || acl.resource_name == "*",
        _ => name.starts_with(acl.resource_name.as_str()),
    }
}

impl Model<'_> {
    fn says(&self, acl: &Acl, permission: i8, operations: &[AclOperation]) -> bool {
        [self.principal.to_string(), "User:*".into()].contains(&acl.principal.to_string())
            && [host_text(self.host), "*".into()].contains(&acl.host.to_string())
            && acl.permission_type == permission
            && operations.iter().chain(&[AclOperation::All]).any(|it| *it as i8 == acl.operation)
    }

    fn allows(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        use AclOperation::*;
        let of_kind = self.acls.iter().filter(|acl| acl.resource_type == resource.kind as i8);
        let covering: Vec<_> = of_kind.filter(|acl| covers(acl, resource.name)).collect();
        let sufficient = match operation {
            Describe => vec![Describe, Read, Write, Delete, Alter],
            DescribeConfigs => vec![DescribeConfigs, AlterConfigs],
            other => vec![other],
        };
        let is_identity =
            [ResourceKind::User, ResourceKind::DelegationToken].contains(&resource.kind);
        self.authorizer.super_users.contains(self.principal)
            || (covering.is_empty() && self.authorizer.allows_unprotected && !is_identity)
            || (covering.iter().any(|acl| self.says(acl, ALLOW, &sufficient))
                && !covering.iter().any(|acl| self.says(acl, DENY, &[operation])))
    }

    fn allows_some_write(&self) -> bool {
        let with = |permission| {
            let topics =
                self.acls.iter().filter(|it| it.resource_type == ResourceKind::Topic as i8);
            topics.filter(move |acl| self.says(acl, permission, &[AclOperation::Write]))
        };
        let is_wildcard = |acl: &Acl| acl.pattern_type == LITERAL && acl.resource_name == "*";
        let hides = |denial: &Acl, grant: &Acl| {
            is_wildcard(denial)
                || (!is_wildcard(grant)
                    && (denial.pattern_type == PREFIXED || grant.pattern_type == LITERAL)
                    && covers(denial, &grant.resource_name))
        };
        self.allows(AclOperation::Write, Resource::topic("hardcode"))
            || with(ALLOW).any(|grant| !with(DENY).any(|denial| hides(denial, grant)))
    }
}

fn pick<T: Copy>(random: &mut fastrand::Rng, from: &[T]) -> T {
    from[random.usize(..from.len())]
}

fn random_acl(random: &mut fastrand::Rng) -> Acl {
    let common = [AclOperation::All, AclOperation::Write, pick(random, &AclOperation::EACH)];
    Acl {
        // Few ids, so that some ACLs replace others.
        id: Uuid([random.u8(1..40); 16]),
        resource_type: pick(random, &[2, 2, 2, 3, 7]),
        resource_name: pick(random, &NAMES).into(),
        pattern_type: pick(random, &[LITERAL, PREFIXED]),
        principal: pick(random, &PRINCIPALS).into(),
        host: pick(random, &HOSTS).into(),
        operation: pick(random, &common) as i8,
        permission_type: pick(random, &[ALLOW, ALLOW, DENY]),
    }
}

#[test]
fn the_index_decides_as_the_model_does_while_acls_come_and_go() {
    let group = Principal { kind: "Group".into(), ..Principal::user("alice") };
    let principals =
        [Principal::user("alice"), Principal::user("*"), Principal::user("root"), group];
    let mut verdicts = [0; 2];
    for seed in 0..100 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let super_users = vec![Principal::user("root")];
        let authorizer = &Authorizer { super_users, allows_unprotected: random.bool() };
        let mut acls = Acls::default();
        let mut list = Vec::<Acl>::new();
        for step in 0..60 {
            let acl = random_acl(random);
            let is_equal = |it: &Acl| *it == Acl { id: it.id, ..acl.clone() };
            assert_eq!(acls.has_equal(&acl), list.iter().any(is_equal), "seed {seed}");
            if step > 30 && random.u8(..4) > 0 && !list.is_empty() {
                acls.remove(&list.swap_remove(random.usize(..list.len())).id);
            } else {
                list.retain(|it| it.id != acl.id);
                list.push(acl.clone());
                acls.add(acl, false);
            }
            let principal = &principals[random.usize(..principals.len())];
            let host = pick(random, &["10.0.0.1", "10.0.0.2", "::1"]).parse().unwrap();
            let rights = ClientRights { authorizer, acls: &acls, principal, host };
            let model = Model { acls: &list, authorizer, principal, host };
            assert_eq!(rights.allows_some_write(), model.allows_some_write(), "seed {seed}");
            for name in NAMES.into_iter().chain(["", "abcd"]) {
                let kind = pick(random, &[ResourceKind::Topic, ResourceKind::Group]);
                let operation = pick(random, kind.operations());
                let resource = Resource { kind, name };
                let expected = model.allows(operation, resource);
                let found = rights.allows(operation, resource);
                assert_eq!(found, expected, "seed {seed}: {operation:?} on {resource}");
                verdicts[usize::from(found)] += 1;
            }
        }
    }
    assert!(verdicts.iter().all(|count| *count > 10_000), "both verdicts occur: {verdicts:?}");
}

#[test]
fn the_index_finds_what_a_filter_selects_and_little_else() {
    let mut selected = 0;
    for seed in 0..100 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let mut acls = Acls::default();
        for _ in 0..60 {
            let mut acl = random_acl(random);
            match random.u8(..10) {
                0 => acl.resource_type = 99,
                1 => acl.pattern_type = 99,
                _ => {}
            }
            acls.add(acl, false);
            acls.remove(&Uuid([random.u8(1..120); 16]));
            let asked = DeleteAclsFilter {
                resource_type_filter: pick(random, &[ANY, 2, 3]),
                resource_name_filter: random.bool().then(|| pick(random, &NAMES).into()),
                pattern_type_filter: pick(random, &[ANY, MATCH, LITERAL, PREFIXED]),
                principal_filter: random.bool().then(|| pick(random, &PRINCIPALS).into()),
                host_filter: None,
                operation: ANY,
                permission_type: ANY,
            };
            let expected = Vec::from_iter(acls.all().filter(|acl| filter::matches(&asked, acl)));
            assert_eq!(filter::select(&asked, acls.candidates(&asked)), expected, "seed {seed}");
            selected += expected.len();

            let is_known = |acl: &&Acl| acl.resource_type != 99 && acl.pattern_type != 99;
            let of_stranger = DeleteAclsFilter { principal_filter: Some("User:x".into()), ..asked };
            let others = acls.candidates(&of_stranger).into_iter().filter(is_known);
            assert_eq!(others.count(), 0, "seed {seed}");
        }
    }
    assert!(selected > 5_000, "{selected}");
}

fn reader_of(name: &str, pattern_type: i8, host: &str) -> Acl {
    Acl {
        id: Uuid([1; 16]),
        resource_type: ResourceKind::Topic as i8,
        resource_name: name.into(),
        pattern_type,
        principal: "User:*".into(),
        host: host.into(),
        operation: AclOperation::Read as i8,
        permission_type: ALLOW,
    }
}

#[test]
fn a_host_is_a_range_only_from_the_metadata_version_that_has_ranges() {
    for (range, has_ranges, host, expected) in [
        ("10.1.0.0/16", true, "10.1.200.3", true),
        ("10.1.0.0/16", true, "10.0.200.3", false),
        ("10.1.0.0/16", false, "10.1.200.3", false),
        ("0.0.0.0/0", true, "::1", false),
        ("2001:db8::/32", true, "2001:db8::7", true),
        ("2001:db8::/32", true, "2001:db9::7", false),
    ] {
        let mut acls = Acls::default();
        acls.add(reader_of("t", LITERAL, range), has_ranges);
        let authorizer = &Authorizer::default();
        let principal = &Principal::ANONYMOUS;
        let rights =
            ClientRights { authorizer, acls: &acls, principal, host: host.parse().unwrap() };
        assert_eq!(
            rights.allows(AclOperation::Read, Resource::topic("t")),
            expected,
            "{range} {host}"
        );
    }
}

#[test]
fn super_users_are_split_at_semicolons_and_need_a_type() {
    let expected = [Principal::user("CN=a,O=b"), Principal::user("x:y")];
    assert_eq!(super_users(" User:CN=a,O=b ;; User:x:y;").unwrap(), expected);
    assert!(super_users("User:a;b").unwrap_err().to_string().contains("User:b"));
}

#[test]
fn a_filter_selects_patterns_by_their_type_or_by_what_they_cover() {
    let acls = [("ab", LITERAL), ("*", LITERAL), ("a", PREFIXED), ("ab", PREFIXED), ("a", LITERAL)];
    for (pattern_type_filter, name, expected) in [
        (ANY, None, [true; 5]),
        (MATCH, None, [true; 5]),
        (PREFIXED, None, [false, false, true, true, false]),
        (ANY, Some("ab"), [true, false, false, true, false]),
        (LITERAL, Some("ab"), [true, false, false, false, false]),
        (MATCH, Some("ab"), [true, true, true, true, false]),
    ] {
        let asked = DeleteAclsFilter {
            resource_type_filter: ANY,
            resource_name_filter: name.map(String::from),
            pattern_type_filter,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let found = acls.map(|(name, kind)| filter::matches(&asked, &reader_of(name, kind, "*")));
        assert_eq!(found, expected, "{pattern_type_filter} {name:?}");
    }
}

#[test]
fn no_user_and_no_token_has_the_rights_of_the_own_node() {
    let authorizer = &Authorizer::default();
    let acls = &Acls::default();
    let host = [127, 0, 0, 1].into();
    let token = Principal { is_token: true, ..Principal::OWN_NODE };
    let principals = [Principal::OWN_NODE, Principal::user("node"), token];
    let allowed = principals.each_ref().map(|principal| {
        ClientRights { authorizer, acls, principal, host }
            .allows(AclOperation::Read, Resource::topic("a"))
    });
    assert_eq!(allowed, [true, false, false]);
}
