//! A bucket in a map, with the faults of a real one. A request may be slow, overtaken or refused.
//! It may be applied but answered with an error, or applied after its sender has given up or died.
//!
//! While a simulation has a [`Bucket`], each broker that starts in it uses that bucket.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use ringlog_bucket::{BucketStore, Done};
use ringlog_config::TierConfig;
use ringlog_partition::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};
use ringlog_shard::sim::{self, Machine, Random};

use super::audit::{Audit, Objects};
use crate::clients::Target;

/// The longest delay of a request or of its answer, in milliseconds.
const DELAY_MS_MAX: u64 = 3500;

thread_local! {
    /// A [`BucketStore`] must be `Send`, so it cannot hold the bucket itself.
    static PRESENT: RefCell<Weak<Bucket>> = const { RefCell::new(Weak::new()) };
}

/// What can happen to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// It fails, and is not applied.
    Refused,
    /// It is slow on its way to the bucket.
    SlowRequest,
    /// It is applied, and its answer is slow.
    SlowResponse,
    /// It is applied, and fails.
    LostResponse,
    /// It is applied, and the client library repeats it. A conditional put then fails.
    Repeated,
    /// It fails, and is applied later.
    Late,
    /// It fails after it has deleted some of its objects. Other requests are refused.
    Partial,
}

impl Mishap {
    pub const ALL: &[Mishap] = &[
        Mishap::Refused,
        Mishap::SlowRequest,
        Mishap::SlowResponse,
        Mishap::LostResponse,
        Mishap::Repeated,
        Mishap::Late,
        Mishap::Partial,
    ];
}

/// Decides what happens to a request from a machine.
type Rule = Box<dyn FnMut(Machine, &BucketRequest) -> Option<Mishap>>;

pub struct Bucket {
    /// A story may change the objects directly. The audit does not see that.
    pub objects: RefCell<Objects>,
    pub audit: RefCell<Audit>,
    /// The typical time that a request or an answer travels.
    pub latency: Cell<Duration>,
    /// The causes of mishaps, each with the time at which it ends. The newest that applies decides.
    rules: RefCell<Vec<(Duration, Rule)>>,
    /// How many requests have had a mishap and may still change the objects.
    delayed: Cell<usize>,
    part_bytes: usize,
    page_segments: usize,
}

/// Whether this simulation has a bucket.
pub fn is_present() -> bool {
    PRESENT.with_borrow(|bucket| bucket.strong_count() > 0)
}

/// Gives the process that starts on `machine` this simulation's bucket, if there is one.
pub fn connect(machine: Machine, config: &mut TierConfig) {
    if let Some(bucket) = PRESENT.with_borrow(Weak::upgrade) {
        config.store = Some(Arc::new(Sender { machine, process: machine.crashes() }));
        config.part_bytes = bucket.part_bytes;
        config.page_segments = bucket.page_segments;
    }
}

/// One process of a machine.
#[derive(Clone, Copy, Debug)]
struct Sender {
    machine: Machine,
    process: u64,
}

impl BucketStore for Sender {
    fn send(&self, request: BucketRequest, done: Done) {
        let bucket = PRESENT.with_borrow(Weak::upgrade).expect("it is there");
        let sender = *self;
        sim::spawn(async move { bucket.serve(sender, request, done).await });
    }
}

impl Bucket {
    /// Creates an empty bucket without faults for the brokers of `target`.
    pub fn create(target: Rc<dyn Target>, part_bytes: usize, page_segments: usize) -> Rc<Bucket> {
        let bucket = Rc::new(Bucket {
            objects: RefCell::default(),
            audit: RefCell::new(Audit::new(target)),
            latency: Cell::new(Duration::from_millis(5)),
            rules: RefCell::default(),
            delayed: Cell::new(0),
            part_bytes,
            page_segments,
        });
        PRESENT.set(Rc::downgrade(&bucket));
        bucket
    }

    /// Lets `rule` cause mishaps until `span` has passed.
    pub fn disturb(
        &self,
        span: Duration,
        rule: impl FnMut(Machine, &BucketRequest) -> Option<Mishap> + 'static,
    ) {
        self.rules.borrow_mut().push((sim::elapsed() + span, Box::new(rule)));
    }

    /// Ends all causes of mishaps.
    pub fn heal(&self) {
        self.rules.borrow_mut().clear();
    }

    /// Whether no request with a mishap can change the objects any more.
    pub fn is_settled(&self) -> bool {
        self.delayed.get() == 0
    }

    async fn serve(&self, sender: Sender, request: BucketRequest, done: Done) {
        let mishap = {
            let mut rules = self.rules.borrow_mut();
            rules.retain(|(until, _)| sim::elapsed() < *until);
            rules.iter_mut().rev().find_map(|(_, rule)| rule(sender.machine, &request))
        };
        let mut random = sim::random();
        let travel = |random: &mut Random, slow| {
            if mishap == Some(slow) {
                Duration::from_millis(random.range(1..DELAY_MS_MAX))
            } else {
                self.latency.get() * random.range(1..200) as u32 / 100
            }
        };
        let failed = Err(BucketError::Failed("the simulated bucket has failed".into()));
        self.delayed.update(|count| count + usize::from(mishap.is_some()));
        sim::sleep(travel(&mut random, Mishap::SlowRequest)).await;
        let response = match mishap {
            None | Some(Mishap::SlowRequest | Mishap::SlowResponse) => self.apply(sender, &request),
            Some(Mishap::Refused | Mishap::Late) => failed,
            Some(Mishap::LostResponse) => self.apply(sender, &request).and(failed),
            Some(Mishap::Repeated) => {
                self.apply(sender, &request).and(self.apply(sender, &request))
            }
            Some(Mishap::Partial) => {
                if let BucketRequest::DeleteAll { prefix } = &request {
                    self.delete(self.keys(prefix).into_iter().filter(|_| random.percent(50)));
                }
                failed
            }
        };
        let error = response.as_ref().err();
        tracing::debug!(machine = %sender.machine.ip(), ?request, ?mishap, ?error, "bucket");
        sim::sleep(travel(&mut random, Mishap::SlowResponse)).await;
        if sender.machine.crashes() == sender.process {
            sender.machine.execute(|| done(response));
        }
        if mishap == Some(Mishap::Late) {
            sim::sleep(travel(&mut random, Mishap::Late)).await;
            let error = self.apply(sender, &request).err();
            tracing::debug!(machine = %sender.machine.ip(), ?request, ?error, "bucket, late");
        }
        self.delayed.update(|count| count - usize::from(mishap.is_some()));
    }

    fn apply(&self, sender: Sender, request: &BucketRequest) -> BucketResult {
        match request {
            BucketRequest::Get { key, range } => {
                let objects = self.objects.borrow();
                let bytes = objects.get(key).ok_or(BucketError::NotFound)?;
                self.audit.borrow_mut().read(sender.machine, key);
                let cut = |at: u64| bytes.len().min(at as usize);
                let range = range.as_ref().map_or(0..bytes.len(), |it| cut(it.start)..cut(it.end));
                Ok(BucketResponse::Object(bytes[range].to_vec(), version(bytes)))
            }
            BucketRequest::Put { key, bytes, condition } => {
                let mut objects = self.objects.borrow_mut();
                let holds = match condition {
                    PutCondition::Always => true,
                    PutCondition::Absent => !objects.contains_key(key),
                    PutCondition::Unchanged(it) => {
                        objects.get(key).is_some_and(|b| version(b) == *it)
                    }
                };
                if !holds {
                    return Err(BucketError::ConditionFailed);
                }
                objects.insert(key.clone(), bytes.clone());
                self.audit.borrow_mut().written(&objects, sender.machine, key);
                Ok(BucketResponse::Stored(version(bytes)))
            }
            BucketRequest::List { prefix } => {
                let keys = self.keys(prefix);
                let names = keys
                    .iter()
                    .filter_map(|it| it.strip_prefix(prefix)?.split_inclusive('/').next());
                let names: BTreeSet<_> = names.map(String::from).collect();
                Ok(BucketResponse::Names(sim::shuffled(names.into_iter().collect())))
            }
            BucketRequest::Delete { key } => Ok(self.delete([key.clone()])),
            BucketRequest::DeleteAll { prefix } => Ok(self.delete(self.keys(prefix))),
        }
    }

    fn delete(&self, keys: impl IntoIterator<Item = String>) -> BucketResponse {
        for key in keys {
            if self.objects.borrow_mut().remove(&key).is_some() {
                self.audit.borrow_mut().deleted(&key);
            }
        }
        BucketResponse::Deleted
    }

    /// The keys that begin with `prefix`.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let objects: &BTreeMap<_, _> = &self.objects.borrow();
        let later = objects.range(prefix.to_string()..).map(|(key, _)| key);
        later.take_while(|key| key.starts_with(prefix)).cloned().collect()
    }
}

/// Like an ETag, it depends only on the bytes. So an old version comes back with its content.
fn version(bytes: &[u8]) -> ObjectVersion {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    ObjectVersion(hasher.finish().to_string())
}
