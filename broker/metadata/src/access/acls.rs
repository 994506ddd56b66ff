//! The cluster's ACLs, with the index that finds those of one principal and one resource.
//!
//! A check costs one hash lookup for the resource's name, one for `*`, and one for each length that
//! some prefix has. It does not depend on the number of ACLs. Nor does a filter that names a
//! resource or a principal.
//!
//! Invariants:
//! - Every ACL of a known resource type and pattern type is in the index exactly once. The
//!   others are in `unindexed`.
//! - The index has no empty entries, because any entry ends `allow.everyone.if.no.acl.found`.

mod by_principal;

use std::hash::BuildHasherDefault;
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_wire::api::delete_acls::DeleteAclsFilter;
use ringlog_wire::{CompactString, Uuid};
use rpds::HashTrieMapSync;
use rustc_hash::FxHasher;

use self::by_principal::ByPrincipal;
use super::principal::Principal;
use super::resource::{AclOperation, Resource, ResourceKind};
use crate::map::PersistentMap;

/// One ACL, as the metadata log stores it.
pub type Acl = ringlog_wire::records::AccessControlEntryRecord;

/// In a filter, this number matches any resource type, pattern type, operation or permission.
pub const ANY: i8 = 1;
/// In a filter, this pattern type matches every pattern that covers the filter's name.
pub const MATCH: i8 = 2;
/// The pattern type of a whole name, or of [`WILDCARD`].
pub const LITERAL: i8 = 3;
/// The pattern type of a prefix of names.
pub const PREFIXED: i8 = 4;
/// The permission that denies.
pub const DENY: i8 = 2;
/// The permission that allows.
pub const ALLOW: i8 = 3;
/// As a whole literal name, a host or a user's name, this matches every one.
pub const WILDCARD: &str = "*";

/// Only administrators choose the keys, so the hash need not resist collisions.
type Table<V> = HashTrieMapSync<CompactString, V, BuildHasherDefault<FxHasher>>;

/// The ACLs of one resource pattern.
type Pattern = ByPrincipal<AclRule>;

type AclsById = PersistentMap<Uuid, Arc<Acl>>;

/// The client addresses to which an ACL applies.
#[derive(Clone, Copy, Debug)]
enum AclHosts {
    Any,
    /// The addresses that share this number of leading bits with this one.
    Range(IpAddr, u32),
    /// The host is a text that no address has.
    None,
}

/// Writes an address as Java does, which never abbreviates IPv6. Kafka compares hosts as text.
pub fn host_text(host: IpAddr) -> String {
    match host {
        IpAddr::V4(it) => it.to_string(),
        IpAddr::V6(it) => it.segments().map(|segment| format!("{segment:x}")).join(":"),
    }
}

impl AclHosts {
    fn parse(text: &str, has_ranges: bool) -> AclHosts {
        let range = || {
            let (address, bits) = text.split_once('/').filter(|_| has_ranges)?;
            Some(AclHosts::Range(address.parse().ok()?, bits.parse().ok()?))
        };
        match text.parse() {
            _ if text == WILDCARD => AclHosts::Any,
            Ok(address) if host_text(address) == text => AclHosts::Range(address, u128::BITS),
            _ => range().unwrap_or(AclHosts::None),
        }
    }

    fn contains(self, host: IpAddr) -> bool {
        match (self, host) {
            (AclHosts::Any, _) => true,
            (AclHosts::Range(IpAddr::V4(own), bits), IpAddr::V4(host)) => {
                (own.to_bits() ^ host.to_bits()).leading_zeros() >= bits.min(u32::BITS)
            }
            (AclHosts::Range(IpAddr::V6(own), bits), IpAddr::V6(host)) => {
                (own.to_bits() ^ host.to_bits()).leading_zeros() >= bits.min(u128::BITS)
            }
            _ => false,
        }
    }
}

/// An ACL, prepared for checks.
#[derive(Clone, Debug)]
struct AclRule {
    acl: Arc<Acl>,
    hosts: AclHosts,
}

/// The type and the name of an ACL's principal.
fn principal_of(acl: &Acl) -> (&str, &str) {
    split_principal(&acl.principal)
}

fn split_principal(principal: &str) -> (&str, &str) {
    principal.split_once(':').unwrap_or(("", principal))
}

impl AclRule {
    fn applies_to(&self, principal: &Principal, host: IpAddr) -> bool {
        let named = principal_of(&self.acl);
        (named == (&*principal.kind, &*principal.name) || named == ("User", WILDCARD))
            && self.hosts.contains(host)
    }

    /// The operations that the ACL names, one bit each.
    fn operations(&self) -> i32 {
        match AclOperation::from_code(self.acl.operation) {
            Some(AclOperation::All) => !0,
            operation => operation.map_or(0, AclOperation::bit),
        }
    }
}

/// What the ACLs of a resource say about one client. Each operation has one bit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AclMatches {
    /// Whether any ACL covers the resource, whoever it applies to.
    pub is_protected: bool,
    pub allowed: i32,
    pub denied: i32,
}

impl AclMatches {
    fn add(&mut self, pattern: Option<&Pattern>, principal: &Principal, host: IpAddr) {
        let Some(pattern) = pattern else { return };
        self.is_protected = true;
        let rules = [&*principal.name, WILDCARD].into_iter().flat_map(|name| pattern.of(name));
        for rule in rules.filter(|rule| rule.applies_to(principal, host)) {
            match rule.acl.permission_type {
                ALLOW => self.allowed |= rule.operations(),
                _ => self.denied |= rule.operations(),
            }
        }
    }
}

/// The patterns of one resource type.
#[derive(Clone, Debug, Default)]
struct ResourcePatterns {
    literal: Table<Pattern>,
    prefixed: Table<Pattern>,
    /// Each length in bytes that a prefix has, ascending, with the number of its ACLs.
    prefix_lengths: Vec<(usize, usize)>,
}

impl ResourcePatterns {
    fn table_of(&mut self, acl: &Acl) -> &mut Table<Pattern> {
        if acl.pattern_type == LITERAL { &mut self.literal } else { &mut self.prefixed }
    }

    /// The prefixed patterns that cover `name`.
    fn prefixes_of(&self, name: &str) -> impl Iterator<Item = &Pattern> {
        let lengths = self.prefix_lengths.iter().map(|(length, _)| *length);
        let lengths = lengths.take_while(|length| *length <= name.len());
        lengths.filter_map(|length| self.prefixed.get(name.get(..length)?))
    }

    fn add(&mut self, rule: AclRule) {
        let acl = Arc::clone(&rule.acl);
        entry(self.table_of(&acl), &acl.resource_name).add(principal_of(&acl).1, rule);
        if acl.pattern_type == PREFIXED {
            let length = acl.resource_name.len();
            match self.prefix_lengths.binary_search_by_key(&length, |it| it.0) {
                Ok(at) => self.prefix_lengths[at].1 += 1,
                Err(at) => self.prefix_lengths.insert(at, (length, 1)),
            }
        }
    }

    fn remove(&mut self, acl: &Acl) {
        let table = self.table_of(acl);
        let pattern = entry(table, &acl.resource_name);
        pattern.remove(principal_of(acl).1, |rule| rule.acl.id == acl.id);
        if pattern.is_empty() {
            table.remove_mut(&*acl.resource_name);
        }
        if acl.pattern_type == PREFIXED {
            self.prefix_lengths.retain_mut(|(length, count)| {
                *count -= usize::from(*length == acl.resource_name.len());
                *count > 0
            });
        }
    }
}

/// The value of `key`, which is added if it is missing.
fn entry<'a, V: Clone + Default>(table: &'a mut Table<V>, key: &str) -> &'a mut V {
    if !table.contains_key(key) {
        table.insert_mut(key.into(), V::default());
    }
    table.get_mut(key).expect("it is there now")
}

/// All ACLs of a cluster. Clones share their entries.
#[derive(Clone, Debug, Default)]
pub struct Acls {
    by_id: AclsById,
    /// In the order of [`ResourceKind::EACH`].
    index: [ResourcePatterns; ResourceKind::EACH.len()],
    unindexed: AclsById,
    by_principal: Table<AclsById>,
    /// How many ACLs apply only to some addresses.
    with_hosts: usize,
}

impl PartialEq for Acls {
    fn eq(&self, other: &Acls) -> bool {
        self.by_id == other.by_id
    }
}

fn each(acls: &AclsById) -> impl Iterator<Item = &Acl> {
    acls.values().map(|acl| &**acl)
}

fn position(kind: ResourceKind) -> usize {
    kind as usize - ResourceKind::Topic as usize
}

/// Where the index has an ACL. An ACL that this build cannot interpret is only stored.
fn position_of(acl: &Acl) -> Option<usize> {
    let kind = ResourceKind::from_code(acl.resource_type)?;
    matches!(acl.pattern_type, LITERAL | PREFIXED).then(|| position(kind))
}

impl Acls {
    /// Every ACL, ascending by id.
    pub fn all(&self) -> impl Iterator<Item = &Acl> {
        each(&self.by_id)
    }

    /// The number of ACLs.
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Whether any ACL applies only to some client addresses.
    pub fn has_hosts(&self) -> bool {
        self.with_hosts > 0
    }

    /// Whether an ACL has this id.
    pub fn has_id(&self, id: &Uuid) -> bool {
        self.by_id.contains_key(id)
    }

    /// Whether some ACL differs from `acl` at most in its id.
    pub fn has_equal(&self, acl: &Acl) -> bool {
        let Some(patterns) = position_of(acl).map(|at| &self.index[at]) else { return false };
        let table =
            if acl.pattern_type == LITERAL { &patterns.literal } else { &patterns.prefixed };
        let Some(pattern) = table.get(&*acl.resource_name) else { return false };
        pattern.of(principal_of(acl).1).any(|AclRule { acl: other, .. }| {
            (other.operation, other.permission_type) == (acl.operation, acl.permission_type)
                && (&other.principal, &other.host) == (&acl.principal, &acl.host)
        })
    }

    /// Adds an ACL, in place of any with the same id. `has_ranges` says that the cluster's metadata
    /// version lets a host be a range of addresses, such as `10.0.0.0/8`.
    pub fn add(&mut self, acl: Acl, has_ranges: bool) {
        self.remove(&acl.id);
        let hosts = AclHosts::parse(&acl.host, has_ranges);
        let acl = Arc::new(acl);
        self.by_id.insert(acl.id, Arc::clone(&acl));
        self.with_hosts += usize::from(acl.host != WILDCARD);
        entry(&mut self.by_principal, &acl.principal).insert(acl.id, Arc::clone(&acl));
        match position_of(&acl) {
            Some(at) => self.index[at].add(AclRule { acl, hosts }),
            None => self.unindexed.insert(acl.id, acl),
        }
    }

    /// Removes the ACL with this id, if there is one.
    pub fn remove(&mut self, id: &Uuid) {
        let Some(acl) = self.by_id.get(id).cloned() else { return };
        self.by_id.remove(id);
        self.with_hosts -= usize::from(acl.host != WILDCARD);
        let of_principal = entry(&mut self.by_principal, &acl.principal);
        of_principal.remove(id);
        if of_principal.is_empty() {
            self.by_principal.remove_mut(&*acl.principal);
        }
        match position_of(&acl) {
            Some(at) => self.index[at].remove(&acl),
            None => self.unindexed.remove(id),
        }
    }

    /// The ACLs that a filter has to be compared with. They include all that it selects.
    pub fn candidates(&self, filter: &DeleteAclsFilter) -> Vec<&Acl> {
        let Some(name) = &filter.resource_name_filter else {
            return match &filter.principal_filter {
                Some(principal) => {
                    self.by_principal.get(&**principal).into_iter().flat_map(each).collect()
                }
                None => self.all().collect(),
            };
        };
        let mut patterns = Vec::new();
        for of_kind in &self.index {
            patterns.extend(of_kind.literal.get(&**name));
            if filter.pattern_type_filter == MATCH {
                patterns.extend(of_kind.literal.get(WILDCARD).filter(|_| name != WILDCARD));
                patterns.extend(of_kind.prefixes_of(name));
            } else {
                patterns.extend(of_kind.prefixed.get(&**name));
            }
        }
        let mut rules = Vec::new();
        for pattern in patterns {
            match &filter.principal_filter {
                Some(principal) => rules.extend(pattern.of(split_principal(principal).1)),
                None => rules.extend(pattern.all()),
            }
        }
        let indexed = rules.into_iter().map(|rule| &*rule.acl);
        indexed.chain(each(&self.unindexed)).collect()
    }

    /// The number of [`Acls::candidates`]. Without a resource's name, it does not visit them.
    pub fn candidate_count(&self, filter: &DeleteAclsFilter) -> usize {
        match (&filter.resource_name_filter, &filter.principal_filter) {
            (Some(_), _) => self.candidates(filter).len(),
            (None, Some(principal)) => self.by_principal.get(&**principal).map_or(0, AclsById::len),
            (None, None) => self.count(),
        }
    }

    /// What the ACLs that cover `resource` say about a client.
    pub(super) fn find(&self, resource: Resource<'_>, who: &Principal, host: IpAddr) -> AclMatches {
        let mut found = self.find_for_prefix(resource, who, host);
        found.add(self.index[position(resource.kind)].literal.get(resource.name), who, host);
        found
    }

    /// Like [`Acls::find`], for the ACLs that cover all names which begin with `prefix`.
    fn find_for_prefix(&self, prefix: Resource<'_>, who: &Principal, host: IpAddr) -> AclMatches {
        let patterns = &self.index[position(prefix.kind)];
        let mut found = AclMatches::default();
        found.add(patterns.literal.get(WILDCARD), who, host);
        for pattern in patterns.prefixes_of(prefix.name) {
            found.add(Some(pattern), who, host);
        }
        found
    }

    /// Whether an ACL allows a client to write to some topic pattern that no denial covers.
    pub(super) fn allows_some_write(&self, who: &Principal, host: IpAddr) -> bool {
        let ResourcePatterns { literal, prefixed, .. } = &self.index[position(ResourceKind::Topic)];
        let write = AclOperation::Write.bit();
        let is_allowed = |pattern| {
            let mut found = AclMatches::default();
            found.add(Some(pattern), who, host);
            found.allowed & write != 0
        };
        let denied_of_literal = |name: &str| match name {
            WILDCARD => self.find_for_prefix(Resource::topic(""), who, host).denied,
            name => self.find(Resource::topic(name), who, host).denied,
        };
        let denied_of_prefix =
            |name: &str| self.find_for_prefix(Resource::topic(name), who, host).denied;
        literal.iter().any(|(name, it)| is_allowed(it) && denied_of_literal(name) & write == 0)
            || prefixed.iter().any(|(it, of)| is_allowed(of) && denied_of_prefix(it) & write == 0)
    }
}
