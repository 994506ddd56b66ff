//! A bucket in memory, for tests.

use std::collections::{BTreeMap, BTreeSet};

use super::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryBucket {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// How many requests it has answered.
    pub requests: u64,
    /// The number of a request that fails, and whether it is applied nevertheless.
    pub failure: Option<(u64, bool)>,
    pub is_down: bool,
}

impl MemoryBucket {
    /// Answers a request, or fails as the fields say.
    pub fn respond(&mut self, request: BucketRequest) -> BucketResult {
        self.requests += 1;
        let failure = self.failure.filter(|(number, _)| *number == self.requests);
        if failure.is_none() && !self.is_down {
            return self.apply(request);
        }
        if failure.is_some_and(|(_, is_applied)| is_applied) {
            drop(self.apply(request));
        }
        Err(BucketError::Failed("timeout".into()))
    }

    /// Answers a request without counting it. A get returns the whole object.
    pub fn apply(&mut self, request: BucketRequest) -> BucketResult {
        match request {
            BucketRequest::Get { key, .. } => {
                let bytes = self.objects.get(&key).ok_or(BucketError::NotFound)?;
                Ok(BucketResponse::Object(bytes.clone(), ObjectVersion::of(bytes)))
            }
            BucketRequest::Put { key, bytes, condition } => {
                let found = self.objects.get(&key).map(|bytes| ObjectVersion::of(bytes));
                let holding = found.map_or(PutCondition::Absent, PutCondition::Unchanged);
                if ![PutCondition::Always, holding].contains(&condition) {
                    return Err(BucketError::ConditionFailed);
                }
                let version = ObjectVersion::of(&bytes);
                self.objects.insert(key, bytes);
                Ok(BucketResponse::Stored(version))
            }
            BucketRequest::List { prefix } => {
                Ok(BucketResponse::Names(Vec::from_iter(self.list(&prefix))))
            }
            BucketRequest::Delete { key } => {
                self.objects.remove(&key);
                Ok(BucketResponse::Deleted)
            }
            BucketRequest::DeleteAll { prefix } => {
                self.objects.retain(|key, _| !key.starts_with(&prefix));
                Ok(BucketResponse::Deleted)
            }
        }
    }

    /// What lies directly under a prefix.
    pub fn list(&self, prefix: &str) -> BTreeSet<String> {
        let names = self.objects.keys().filter_map(|key| key.strip_prefix(prefix));
        names.filter_map(|name| name.split_inclusive('/').next()).map(String::from).collect()
    }
}
