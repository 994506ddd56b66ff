//! `ringlog mirror copy-acls`. The command copies the ACLs once, with its user's own rights here.
//! So a source never decides by itself who may do what in this cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ringlog_client::{Admin, BrokerClient, Error, ErrorKind, Result, counted};
use ringlog_config::MirrorLogins;
use ringlog_mirror::status::MirrorStatus;
use ringlog_mirror::{cluster, source};

use crate::acl::{self, Acl};
use crate::output::{confirm, say};

/// Whether an ACL of the source concerns a mirror's applications. The rights on the cluster itself
/// stay behind. An ACL that denies is copied like one that allows.
fn is_copied(acl: &Acl, status: &MirrorStatus) -> bool {
    match (acl.resource.as_str(), acl.pattern.as_str()) {
        ("Group" | "TransactionalId", _) => true,
        ("Topic", "prefixed") => status.topics.keys().any(|topic| topic.starts_with(&acl.name)),
        ("Topic", _) => acl.name == "*" || status.topics.contains_key(&acl.name),
        _ => false,
    }
}

pub(super) fn copy(
    admin: &mut Admin,
    name: &str,
    source_config: Option<&str>,
    is_yes: bool,
) -> Result<()> {
    let status = cluster::status(admin, name)?;
    let mut mirror = status.mirror.clone();
    mirror.source_config = source_config.map(String::from).or(mirror.source_config);
    // The file's own addresses keep the cluster from sending this user's login elsewhere.
    let logins = MirrorLogins(mirror.source_config.iter().map(PathBuf::from).collect());
    let client = BrokerClient::connect(&source::bootstrap(&logins, &mirror)?);
    let of_source =
        client.and_then(|mut client| Acl::all(&mut client)).map_err(|error| match error.kind {
            ErrorKind::NotAuthorized => Error {
                reason: "the login lacks Describe on the source's cluster".into(),
                advice: None,
                ..error
            },
            _ => source::explain(error),
        })?;

    let present = BTreeSet::from_iter(admin.with_any(Acl::all)?);
    let mut missing = of_source;
    missing.retain(|acl| is_copied(acl, &status) && !present.contains(acl));
    if missing.is_empty() {
        say("This cluster has all ACLs that concern the mirror.");
        return Ok(());
    }
    // If the command is cut off, nobody has a right that the source denies.
    missing.sort_by_key(|acl| acl.permission != "deny");
    say(acl::table(missing.iter().cloned()).trim_end());
    say("A principal gets these rights here if it has the same name. Passwords are not copied.");
    confirm("Add these ACLs?", is_yes)?;
    for acls in missing.chunk_by(|one, other| one.permission == other.permission) {
        admin.with_any(|client| Acl::add_all(client, acls))?;
    }
    say(&format!("added {}", counted(missing.len(), "ACL", "ACLs")));
    Ok(())
}
