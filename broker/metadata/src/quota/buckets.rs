//! The buckets of one broker or controller. Clients that share a quota get the same bucket.
//!
//! Invariants: a bucket is dropped only when it is full and nobody holds it, so dropping it forgets
//! no use. Clients choose their client ids freely, and may have many addresses. Beyond a limit,
//! those that would get a bucket of their own share one. The other buckets are bounded by the
//! quotas that are set and by the users that have logged in recently.

use std::collections::BTreeMap;
use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::bucket::{QuotaWindow, TokenBucket};
use super::entity::{QuotaEntity, QuotaType};

/// The most client ids or addresses that get their own bucket under one default quota and user.
/// It keeps one user from taking all of [`MEMBERS_MAX`].
pub(super) const MEMBERS_PER_GROUP_MAX: usize = 10_000;
/// The most buckets of client ids and addresses together. Each takes about 100 bytes.
pub(super) const MEMBERS_MAX: usize = 100_000;

/// A quota as it applies to one client. Equal limits share a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaLimit {
    group: GroupKey,
    /// The hash of the client id or address, if the quota holds for each of them separately. A
    /// collision gives a client nothing that it could not get by using the other client's id.
    member: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    quota: QuotaType,
    entity: QuotaEntity,
    /// The bits of the quota's value. A new value begins with a new bucket, so that a client does
    /// not go on waiting for a quota that has been raised.
    value_bits: u64,
    /// The user, if the quota holds for each user separately.
    user: Option<String>,
}

impl QuotaLimit {
    /// A quota of `value`, greater than 0, that all clients of `entity` share.
    pub fn new(quota: QuotaType, entity: QuotaEntity, value: f64) -> QuotaLimit {
        let group = GroupKey { quota, entity, value_bits: value.to_bits(), user: None };
        QuotaLimit { group, member: None }
    }

    /// Narrows the limit to one user, and to one client id or address, where those are given.
    pub(super) fn for_each(self, user: Option<&str>, member: Option<&str>) -> QuotaLimit {
        QuotaLimit {
            group: GroupKey { user: user.map(String::from), ..self.group },
            member: member.map(|name| XxHash3_64::oneshot(name.as_bytes())),
        }
    }

    /// The clients for which the quota is set.
    pub fn entity(&self) -> &QuotaEntity {
        &self.group.entity
    }

    /// The quota's value, in its own unit.
    pub fn value(&self) -> f64 {
        f64::from_bits(self.group.value_bits)
    }
}

/// The buckets of one quota and user. The key `None` is the bucket that is shared.
type Group = BTreeMap<Option<u64>, Arc<TokenBucket>>;

/// All buckets that are in use.
#[derive(Debug)]
pub struct QuotaBuckets {
    window: QuotaWindow,
    groups: BTreeMap<GroupKey, Group>,
    count: usize,
}

impl QuotaBuckets {
    /// No buckets so far. New ones get this window.
    pub fn new(window: QuotaWindow) -> QuotaBuckets {
        QuotaBuckets { window, groups: BTreeMap::new(), count: 0 }
    }

    /// The bucket of `limit`.
    pub fn get(&mut self, limit: QuotaLimit) -> Arc<TokenBucket> {
        let quota = limit.group.quota;
        let value = limit.value();
        let group = self.groups.entry(limit.group).or_default();
        let has_capacity = group.len() < MEMBERS_PER_GROUP_MAX && self.count < MEMBERS_MAX;
        let member = limit.member.filter(|_| has_capacity || group.contains_key(&limit.member));
        Arc::clone(group.entry(member).or_insert_with(|| {
            self.count += 1;
            Arc::new(TokenBucket::new(quota, value, self.window))
        }))
    }

    /// The number of buckets.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Drops the buckets that are full and that nobody holds.
    pub fn sweep(&mut self, now_ms: i64) {
        self.groups.retain(|_, group| {
            group.retain(|_, bucket| Arc::strong_count(bucket) > 1 || !bucket.is_full(now_ms));
            !group.is_empty()
        });
        self.count = self.groups.values().map(Group::len).sum();
    }
}
