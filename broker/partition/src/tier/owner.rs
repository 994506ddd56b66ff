//! Decides whether the bucket belongs to this cluster, and proves that it honours conditional puts.
//!
//! ```text
//! cluster         the owner: a cluster id and a generation
//! members         some ids from the owner's metadata
//! probe/NAME      exists only during a proof
//! ```
//!
//! The cluster id alone is not enough. A cluster that has lost all disks can be founded again with
//! the same `--cluster-id`. It would know none of the topics in the bucket, and its janitor would
//! delete them. Such a cluster has no directory and no topic in common with `members`.
//!
//! Invariant: a broker writes nothing into the bucket of another cluster.

use std::collections::BTreeSet;
use std::fmt;

use ringlog_metadata::MetadataImage;
use ringlog_wire::Uuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
    object_in,
};
use super::{layout, manifest};

/// The key of the [`BucketOwner`].
pub const OWNER_KEY: &str = "cluster";
const MEMBERS_KEY: &str = "members";
/// How many ids of voters, of brokers and of topics `members` has at most.
const MEMBERS_OF_A_KIND: usize = 16;
/// The task intervals between two checks of the owner. That is a minute by default.
const CHECK_INTERVALS: i64 = 2;
/// The pause after the first failure, in milliseconds. It doubles with each further one.
const PAUSE_MS_MIN: i64 = 250;
/// The longest pause after a failure, in milliseconds, unless the task interval is shorter.
const PAUSE_MS_MAX: i64 = 8000;

/// The cluster that owns a bucket. [`manifest::encode`] gives the object's bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketOwner {
    /// The cluster's id.
    pub cluster_id: String,
    /// It is 1 for the first owner, and each restore raises it.
    pub generation: u32,
}

impl BucketOwner {
    /// The owner in the answer to a get of [`OWNER_KEY`], or `None` if the bucket has none.
    ///
    /// # Errors
    /// The request has failed, or the object cannot be read.
    pub fn from_response(response: BucketResult) -> Result<Option<BucketOwner>, OwnerProblem> {
        match decode_response::<BucketOwner>(OWNER_KEY, response)? {
            Some(BucketOwner { generation: 0, .. }) => Err(OwnerProblem::Unreadable(OWNER_KEY)),
            owner => Ok(owner),
        }
    }
}

fn decode_response<T: DeserializeOwned>(
    key: &'static str,
    response: BucketResult,
) -> Result<Option<T>, OwnerProblem> {
    let Some((bytes, _)) = object_in(response).map_err(OwnerProblem::Bucket)? else {
        return Ok(None);
    };
    manifest::decode(&bytes).map(Some).ok_or(OwnerProblem::Unreadable(key))
}

/// Random ids from the metadata of a generation's owner.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterFingerprint {
    generation: u32,
    /// The offset of the metadata from which the ids were taken.
    #[serde(default)]
    metadata_offset: i64,
    ids: BTreeSet<String>,
}

/// Up to `most` ids of each kind: the directories of voters and of brokers, and topics.
fn member_ids(image: &MetadataImage, most: usize) -> BTreeSet<String> {
    let voters = image.quorum.voters.iter().map(|voter| voter.directory).take(most);
    let brokers = image.brokers.values().flat_map(|it| it.directories.iter().copied()).take(most);
    let ids = voters.chain(brokers).filter(|id| !id.is_zero());
    ids.chain(image.topics.keys().copied().take(most)).map(|id| id.to_string()).collect()
}

/// Why a broker does not use the bucket, or doubts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnerProblem {
    /// A request has failed.
    Bucket(BucketError),
    /// A put has succeeded although the condition in this header did not hold.
    IgnoresCondition(&'static str),
    /// A put was refused although its condition held.
    RefusesCondition,
    /// The object with this key is damaged.
    Unreadable(&'static str),
    /// The bucket belongs to another cluster.
    Foreign(BucketOwner),
    /// The bucket belongs to an earlier cluster with the same id.
    Refounded,
    /// The bucket has no owner, but it has objects of this unknown topic.
    Unowned(Uuid),
    /// The owner's object has vanished while the broker ran.
    Vanished,
}

impl fmt::Display for OwnerProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ELSEWHERE: &str = "give --remote-storage another bucket or prefix";
        match self {
            OwnerProblem::Bucket(error) => write!(
                out,
                "A request to the bucket has failed ({error}). Check --remote-storage, the \
                 credentials and the network"
            ),
            OwnerProblem::IgnoresCondition(header) => write!(
                out,
                "The store ignores {header} on a put, so two leaders could overwrite each other's \
                 records. Use a store that supports conditional writes"
            ),
            OwnerProblem::RefusesCondition => out.write_str(
                "The store refuses a put with If-Match although the object has not changed. Use a \
                 store that supports conditional writes",
            ),
            OwnerProblem::Unreadable(key) => write!(
                out,
                "The bucket's object `{key}` is damaged, or from a later version of Ringlog. Put \
                 it back if the bucket keeps old versions, or {ELSEWHERE}"
            ),
            OwnerProblem::Foreign(BucketOwner { cluster_id, generation: 1 }) => write!(
                out,
                "The bucket belongs to the cluster {cluster_id}. If that cluster is lost, run \
                 `ringlog restore`. Otherwise {ELSEWHERE}"
            ),
            OwnerProblem::Foreign(BucketOwner { cluster_id, .. }) => write!(
                out,
                "The bucket belongs to the cluster {cluster_id}, which was restored from it. If \
                 that cluster replaces this one, move the clients there and stop this one. \
                 Otherwise {ELSEWHERE}"
            ),
            OwnerProblem::Refounded => write!(
                out,
                "The bucket belongs to an earlier cluster with the same id, which had other disks \
                 and other topics. To get its records back, run `ringlog restore` with empty data \
                 directories. Otherwise {ELSEWHERE}. If you delete the bucket's object \
                 `{MEMBERS_KEY}` instead, this cluster takes the bucket over and deletes the \
                 records of all topics that it does not have"
            ),
            OwnerProblem::Unowned(topic) => write!(
                out,
                "The bucket has objects of the unknown topic {topic}, but its object \
                 `{OWNER_KEY}` is missing. Put that object back, or {ELSEWHERE}"
            ),
            OwnerProblem::Vanished => write!(
                out,
                "The bucket's object `{OWNER_KEY}` has vanished. Check whether the bucket was \
                 emptied or unmounted. Put the object back, or restart a broker to write it again"
            ),
        }
    }
}

#[derive(Clone, Debug)]
enum ConditionalPutStep {
    Write,
    /// The object exists and has this version, so If-None-Match must fail.
    CreateAgain(ObjectVersion),
    /// If-Match with the object's version must succeed.
    Replace(ObjectVersion),
    /// If-Match with the version before must fail. The key exists, because MinIO accepts If-Match
    /// on a missing key.
    ReplaceAgain(ObjectVersion),
    Delete,
}

/// Proves that a store honours both kinds of conditional put, and that it lets us delete. Send
/// [`ConditionalPutCheck::request`], and pass the answer to [`ConditionalPutCheck::answered`],
/// until that returns true.
#[derive(Debug)]
pub struct ConditionalPutCheck {
    key: String,
    step: ConditionalPutStep,
    /// It differs for each put, because an ETag is a hash of the content.
    content: u64,
}

impl ConditionalPutCheck {
    /// A proof on the key `probe/NAME`, which no other proof may use at the same time.
    pub fn new(name: impl fmt::Display, random: u64) -> ConditionalPutCheck {
        ConditionalPutCheck {
            key: format!("probe/{name}"),
            step: ConditionalPutStep::Write,
            content: random,
        }
    }

    /// The next request.
    pub fn request(&self) -> BucketRequest {
        let key = self.key.clone();
        let condition = match &self.step {
            ConditionalPutStep::Write => PutCondition::Always,
            ConditionalPutStep::CreateAgain(_) => PutCondition::Absent,
            ConditionalPutStep::Replace(version) | ConditionalPutStep::ReplaceAgain(version) => {
                PutCondition::Unchanged(version.clone())
            }
            ConditionalPutStep::Delete => return BucketRequest::Delete { key },
        };
        BucketRequest::Put { key, bytes: self.content.to_string().into_bytes(), condition }
    }

    /// Takes the answer to the last request. Returns whether the proof is complete.
    ///
    /// # Errors
    /// The request has failed, or the store has given the wrong answer. The proof may be continued,
    /// because a late request of an earlier attempt can cause a wrong answer too.
    pub fn answered(&mut self, response: BucketResult) -> Result<bool, OwnerProblem> {
        self.content = self.content.wrapping_add(1);
        let stored = match response {
            Ok(BucketResponse::Stored(version)) => Some(version),
            Ok(_) | Err(BucketError::ConditionFailed) => None,
            Err(error) => return Err(OwnerProblem::Bucket(error)),
        };
        self.step = match (std::mem::replace(&mut self.step, ConditionalPutStep::Write), stored) {
            (ConditionalPutStep::Write, Some(version)) => ConditionalPutStep::CreateAgain(version),
            (ConditionalPutStep::CreateAgain(version), None) => {
                ConditionalPutStep::Replace(version)
            }
            (ConditionalPutStep::Replace(version), Some(_)) => {
                ConditionalPutStep::ReplaceAgain(version)
            }
            (ConditionalPutStep::ReplaceAgain(_), None) => ConditionalPutStep::Delete,
            (ConditionalPutStep::Delete, _) => return Ok(true),
            (ConditionalPutStep::Write | ConditionalPutStep::Replace(_), None) => {
                return Err(OwnerProblem::RefusesCondition);
            }
            (ConditionalPutStep::CreateAgain(_), Some(_)) => {
                return Err(OwnerProblem::IgnoresCondition("If-None-Match"));
            }
            (ConditionalPutStep::ReplaceAgain(_), Some(_)) => {
                return Err(OwnerProblem::IgnoresCondition("If-Match"));
            }
        };
        Ok(false)
    }
}

/// What the [`BucketOwnership`] and the janitor need to know of their broker.
#[derive(Clone, Copy, Debug)]
pub struct BrokerView<'a> {
    /// The steady clock, in milliseconds.
    pub now_ms: i64,
    /// `remote.log.manager.task.interval.ms`.
    pub interval_ms: i64,
    /// The broker's id.
    pub node_id: i32,
    /// The metadata, which may be stale.
    pub image: &'a MetadataImage,
}

#[derive(Clone, Copy, Debug)]
enum BucketOwnershipStep {
    ReadOwner,
    ListRoot,
    Prove,
    CreateOwner,
    ReadMembers { generation: u32 },
    WriteMembers { generation: u32 },
}

/// One broker's knowledge of who owns the bucket. It has one request in flight at a time.
#[derive(Debug)]
pub struct BucketOwnership {
    step: BucketOwnershipStep,
    /// `None` once the store has passed.
    proof: Option<ConditionalPutCheck>,
    /// When the next request is due. It is `None` while one is in flight, and for good once another
    /// cluster has taken the bucket from this one.
    due_ms: Option<i64>,
    generation: Option<u32>,
    /// The last failure.
    problem: Option<OwnerProblem>,
    /// The number of failures since the last complete check.
    failures: u32,
}

impl BucketOwnership {
    /// The state of broker `node_id` at its start.
    pub fn new(node_id: i32, random: u64) -> BucketOwnership {
        BucketOwnership {
            step: BucketOwnershipStep::ReadOwner,
            proof: Some(ConditionalPutCheck::new(node_id, random)),
            due_ms: Some(i64::MIN),
            generation: None,
            problem: None,
            failures: 0,
        }
    }

    /// The generation with which this cluster owns the bucket. Once this has gone back to `None`,
    /// it stays so.
    pub fn generation(&self) -> Option<u32> {
        self.generation
    }

    /// What is wrong. A single failure of the kind that a lost answer causes is not reported.
    pub fn problem(&self) -> Option<&OwnerProblem> {
        match self.problem.as_ref()? {
            OwnerProblem::Bucket(_) | OwnerProblem::RefusesCondition if self.failures == 1 => None,
            problem => Some(problem),
        }
    }

    /// Returns the request that is due. Call this about once a second, and after each answer.
    pub fn poll(&mut self, view: &BrokerView<'_>) -> Option<BucketRequest> {
        self.due_ms.take_if(|due_ms| *due_ms <= view.now_ms)?;
        Some(match self.step {
            BucketOwnershipStep::ReadOwner => BucketRequest::get(OWNER_KEY.into()),
            BucketOwnershipStep::ListRoot => BucketRequest::List { prefix: String::new() },
            BucketOwnershipStep::Prove => {
                self.proof.as_ref().expect("the proof is not complete").request()
            }
            BucketOwnershipStep::CreateOwner => {
                let owner =
                    BucketOwner { cluster_id: view.image.cluster_id.to_string(), generation: 1 };
                let bytes = manifest::encode(&owner);
                BucketRequest::Put { key: OWNER_KEY.into(), bytes, condition: PutCondition::Absent }
            }
            BucketOwnershipStep::ReadMembers { .. } => BucketRequest::get(MEMBERS_KEY.into()),
            BucketOwnershipStep::WriteMembers { generation } => {
                let ids = member_ids(view.image, MEMBERS_OF_A_KIND);
                let members = ClusterFingerprint {
                    generation,
                    metadata_offset: view.image.applied.offset,
                    ids,
                };
                BucketRequest::put(MEMBERS_KEY.into(), manifest::encode(&members))
            }
        })
    }

    /// Takes the answer to the request from [`BucketOwnership::poll`].
    pub fn answered(&mut self, view: &BrokerView<'_>, response: BucketResult) {
        let (step, pause_ms) = match self.next_step(view.image, response) {
            Ok(Some(step)) => (step, Some(0)),
            Ok(None) => {
                self.problem = None;
                self.failures = 0;
                (BucketOwnershipStep::ReadOwner, Some(CHECK_INTERVALS * view.interval_ms))
            }
            Err(problem) => {
                let is_taken =
                    matches!(problem, OwnerProblem::Foreign(_) | OwnerProblem::Refounded)
                        && self.generation.take().is_some();
                let pause_ms = (PAUSE_MS_MIN << self.failures.min(30)).min(PAUSE_MS_MAX);
                self.problem = Some(problem);
                self.failures = self.failures.saturating_add(1);
                (
                    BucketOwnershipStep::ReadOwner,
                    (!is_taken).then_some(pause_ms.min(view.interval_ms)),
                )
            }
        };
        self.step = step;
        self.due_ms = pause_ms.map(|pause_ms| view.now_ms + pause_ms);
    }

    /// Returns `None` when the check is complete and the bucket is this cluster's.
    fn next_step(
        &mut self,
        image: &MetadataImage,
        response: BucketResult,
    ) -> Result<Option<BucketOwnershipStep>, OwnerProblem> {
        Ok(Some(match self.step {
            BucketOwnershipStep::ReadOwner => match BucketOwner::from_response(response)? {
                None if self.generation.is_some() => return Err(OwnerProblem::Vanished),
                None => BucketOwnershipStep::ListRoot,
                Some(owner)
                    if *owner.cluster_id == *image.cluster_id
                        && self.generation.is_none_or(|known| known == owner.generation) =>
                {
                    BucketOwnershipStep::ReadMembers { generation: owner.generation }
                }
                Some(owner) => return Err(OwnerProblem::Foreign(owner)),
            },
            BucketOwnershipStep::ListRoot => {
                let names = response.map_err(OwnerProblem::Bucket)?.into_names();
                let mut topics = names.iter().filter_map(|entry| layout::parse_topic(entry));
                if let Some(unknown) = topics.find(|id| image.topic(*id).is_none()) {
                    return Err(OwnerProblem::Unowned(unknown));
                }
                if self.proof.is_some() {
                    BucketOwnershipStep::Prove
                } else {
                    BucketOwnershipStep::CreateOwner
                }
            }
            BucketOwnershipStep::Prove => {
                if self.proof.as_mut().expect("the proof is not complete").answered(response)? {
                    self.proof = None;
                }
                if self.proof.is_some() {
                    BucketOwnershipStep::Prove
                } else {
                    BucketOwnershipStep::ReadOwner
                }
            }
            BucketOwnershipStep::CreateOwner => match response {
                Ok(_) | Err(BucketError::ConditionFailed) => BucketOwnershipStep::ReadOwner,
                Err(error) => return Err(OwnerProblem::Bucket(error)),
            },
            BucketOwnershipStep::ReadMembers { generation } => {
                let members = decode_response::<ClusterFingerprint>(MEMBERS_KEY, response)?;
                let members = members.filter(|it| it.generation == generation);
                // A broker whose metadata lags may know none of the ids yet. That must not cost it
                // the bucket for good, and it must not replace the ids with older ones.
                let is_newer =
                    members.as_ref().is_some_and(|it| it.metadata_offset > image.applied.offset);
                let ids = members.map(|it| it.ids);
                let is_current = is_newer || ids == Some(member_ids(image, MEMBERS_OF_A_KIND));
                let is_other = |ids: BTreeSet<String>| {
                    !ids.is_empty() && ids.is_disjoint(&member_ids(image, usize::MAX))
                };
                if ids.is_some_and(is_other) && !(is_newer && self.generation.is_some()) {
                    return Err(OwnerProblem::Refounded);
                } else if self.proof.is_some() {
                    BucketOwnershipStep::Prove
                } else if !is_current {
                    BucketOwnershipStep::WriteMembers { generation }
                } else {
                    self.generation = Some(generation);
                    return Ok(None);
                }
            }
            BucketOwnershipStep::WriteMembers { generation } => {
                response.map_err(OwnerProblem::Bucket)?;
                self.generation = Some(generation);
                return Ok(None);
            }
        }))
    }
}
