//! The schema registry of a broker, which runs the rules of [`ringlog_registry`].
//! `broker/docs/operating/schema-registry.md` describes it for operators.
//!
//! A request arrives through [`http`], and [`logins`] finds its user. It then catches up with the
//! [`topic`], is decided on the state, and may have schemas parsed and records appended.
//!
//! Invariants:
//! - Only the schema of a known id is served without catching up first.
//! - Each kind of work has its own [`threads`], and a request that waits holds none of them. So
//!   neither a hostile schema nor a missing leader delays a lookup.
//! - There is no thread or connection before the topic exists or the first request arrives.

mod attempts;
mod brokers;
mod http;
mod logins;
mod node;
mod replay;
mod threads;
mod topic;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use hyper::Method;
use ringlog_config::{Config, RegistryAccess};
use ringlog_metadata::access::AclSubject;
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC;
use ringlog_metrics::ShardQuery;
use ringlog_metrics::audit::{Actor, Auditor, Change, Entrance, Outcome};
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::limiter::LogLimiter;
use ringlog_metrics::status::SharedStatus;
use ringlog_registry::{
    Error, ParserRequest, ParserResults, RegistryAction, RegistryChange, RegistryErrorCode,
    RegistryRecord, RegistryRequest,
};
use ringlog_schemas::{SchemaWorkers, WORKERS_MAX};
use ringlog_shard::ShardSender;
use tokio::runtime::Handle;
use tokio::sync::{MutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

pub(crate) use self::attempts::{ConnectionLogin, LoginProgress};
use self::brokers::{AppendOutcome, unavailable};
pub(crate) use self::http::RegistrySession;
pub(crate) use self::logins::ConsoleLogin;
use self::logins::HttpLogins;
use self::node::{NodeContext, RegistryClient};
use self::replay::ReplayPosition;
use self::threads::{RequestOwner, ThreadPool};
use self::topic::{SchemasTopic, SharedRegistryState};
use crate::lock::lock;

/// The longest time that a request may take, with all its checks of compatibility.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// The pause before a request asks an unavailable topic again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause after another node's write has come first, during which that write is committed.
const CONFLICT_PAUSE: Duration = Duration::from_millis(3);
/// After this many writes, a node leaves the topic to the others for twice the time of a write.
/// They learn of each write later than its writer does, so they would never be first otherwise.
const WRITES_IN_A_ROW: u64 = 8;
/// How often an idle registry reads the topic. It serves a permanently deleted id for this long.
const TICK: Duration = Duration::from_secs(5);
/// How often the registry looks whether its broker has started.
const START_POLL: Duration = Duration::from_millis(100);
/// For how long the registry parses its stored schemas in each [`TICK`], until it has seen them
/// all.
const AUDIT_TIME: Duration = Duration::from_millis(100);
/// The most bytes of all large request bodies together, and of all large answers together.
const BUDGET_BYTES: usize = 64 << 20;

/// One request.
struct PendingRequest {
    request: RegistryRequest,
    method: Method,
    /// The start of the path, for the log.
    path: String,
    user: RegistryClient,
    findings: Mutex<ParserResults>,
    /// The user's share of the parsers. The request keeps it from its first question to its end.
    parser_share: OnceLock<OwnedSemaphorePermit>,
}

impl PendingRequest {
    fn new(
        request: RegistryRequest,
        method: Method,
        path: &str,
        user: RegistryClient,
    ) -> Arc<PendingRequest> {
        let path = format!("{path:.300}");
        let findings = Mutex::default();
        Arc::new(PendingRequest {
            request,
            method,
            path,
            user,
            findings,
            parser_share: OnceLock::new(),
        })
    }
}

/// The next step of a request.
struct Decision {
    step: RegistryAction,
    /// The position of the state on which it was decided.
    seen: ReplayPosition,
    /// What the step changes, if it is a write.
    changes: Vec<RegistryChange>,
}

/// The permission to write. A node's requests take it in order, so they do not outdate each other.
#[derive(Default)]
struct WritePermit {
    writes: u64,
    paused_until: Option<Instant>,
}

pub(crate) struct RegistryService {
    node: Arc<NodeContext>,
    runtime: Handle,
    pub logins: HttpLogins,
    state: Arc<SharedRegistryState>,
    topic: Mutex<SchemasTopic>,
    permit: tokio::sync::Mutex<WritePermit>,
    workers: SchemaWorkers,
    /// Decides the requests for an id.
    lookups: ThreadPool,
    /// Decides all other requests.
    queries: ThreadPool,
    /// Waits for the `workers`.
    parsers: ThreadPool,
    /// Uses the `topic`.
    storage: ThreadPool,
    body_budget: Semaphore,
    response_budget: Arc<Semaphore>,
    /// Limits the lines about refusals in one [`TICK`].
    refusal_lines: Mutex<LogLimiter>,
}

impl RegistryService {
    /// Creates the registry on the current runtime.
    pub(crate) fn new(
        config: &Config,
        clocks: Clocks,
        status: &Arc<SharedStatus>,
        shards: Arc<OnceLock<ShardSender<ShardQuery>>>,
    ) -> io::Result<Arc<RegistryService>> {
        let node = Arc::new(NodeContext {
            config: config.clone(),
            clocks,
            status: status.clone(),
            shards,
            has_had_request: AtomicBool::new(false),
        });
        let state = Arc::new(SharedRegistryState::new(&node));
        let service = Arc::new(RegistryService {
            runtime: Handle::current(),
            logins: HttpLogins::new(node.clone())?,
            topic: Mutex::new(SchemasTopic::new(node.clone(), state.clone())),
            node,
            state,
            permit: Default::default(),
            workers: SchemaWorkers::default(),
            lookups: ThreadPool::new("registry-lookup", 1)?,
            queries: ThreadPool::new("registry-query", 4)?,
            parsers: ThreadPool::new("registry-parser", WORKERS_MAX)?,
            storage: ThreadPool::new("registry-topic", 1)?,
            body_budget: Semaphore::new(BUDGET_BYTES),
            response_budget: Arc::new(Semaphore::new(BUDGET_BYTES)),
            refusal_lines: Mutex::default(),
        });
        if config.is_broker && config.console.registry != RegistryAccess::Off {
            service.runtime.spawn(service.clone().upkeep());
        }
        Ok(service)
    }

    async fn upkeep(self: Arc<Self>) {
        let mut is_needed = false;
        // An existing topic is read as soon as the broker serves, which reserves its ids.
        while self.node.image().is_err() {
            sleep(START_POLL).await;
        }
        loop {
            self.logins.expire();
            lock(&self.refusal_lines).report();
            is_needed |= self.node.is_used()
                || self.node.image().is_ok_and(|it| it.topic_named(SCHEMAS_TOPIC).is_some());
            if is_needed {
                // The topic reports its failures to `/health`.
                let _ = self.with_topic(SchemasTopic::refresh).await;
                let service = self.clone();
                let _ = self.parsers.run(move || service.audit()).await;
            }
            sleep(TICK).await;
        }
    }

    /// Parses some of the schemas that have not been parsed yet, so that `/health` can name those
    /// that cannot be. This blocks.
    fn audit(&self) -> Result<(), Error> {
        let until = (self.node.clocks.now)() + AUDIT_TIME;
        let mut findings = ParserResults::default();
        loop {
            let question = self.state.read().registry.audit(&findings);
            match question.filter(|_| (self.node.clocks.now)() < until) {
                Some(question) => findings.learn(question, &mut self.workers.clone())?,
                None => return Ok(()),
            }
        }
    }

    /// Answers a request. While the topic is not available, this tries again for `retry_time`.
    async fn run(
        self: &Arc<Self>,
        call: Arc<PendingRequest>,
        retry_time: Duration,
    ) -> Result<String, Error> {
        self.node.has_had_request.store(true, Ordering::Relaxed);
        let work = self.retry(&call, Instant::now() + retry_time);
        let late = "The request has taken too long. If it was a change, that may have been stored.";
        let result = timeout(REQUEST_TIME_MAX, work).await;
        let result = result.map_err(|_| Error::new(RegistryErrorCode::Timeout, late))?;
        // A write that may have been stored has had its lines.
        if let Err(error) = &result
            && error.code != RegistryErrorCode::Timeout
            && let Some(change) = call.request.change()
        {
            audit(&self.auditor(&call), &change, Outcome::RefusedByHttp(error.code as u32));
        }
        if let Err(Error { code: RegistryErrorCode::Forbidden, message }) = &result
            && lock(&self.refusal_lines).allow()
        {
            tracing::warn!(
                principal = ?call.user.subject.principal.to_string(),
                host = %call.user.subject.host,
                path = ?call.path,
                why = ?message,
                "access refused"
            );
        }
        result
    }

    async fn retry(
        self: &Arc<Self>,
        call: &Arc<PendingRequest>,
        until: Instant,
    ) -> Result<String, Error> {
        // Another registry may just have given the same id to a schema in a context.
        let is_in_doubt =
            call.request.selects_context() && self.node.status.lock().registry.is_read_only;
        if call.request.is_by_id()
            && !is_in_doubt
            && let Ok(response) = self.attempt(call, until).await
        {
            return Ok(response);
        }
        // A second deletion of `latest` would delete another version.
        let is_repeatable = call.method != Method::DELETE;
        let mut failure = unavailable("reading it takes too long");
        while Instant::now() < until
            && let Ok(caught_up) = timeout_at(until, self.catch_up()).await
        {
            let result = match caught_up {
                Ok(()) => self.attempt(call, until).await,
                Err(error) => Err(error),
            };
            failure = match result {
                Err(error) if error.code == RegistryErrorCode::Unavailable => error,
                Err(error) if error.code == RegistryErrorCode::Timeout && is_repeatable => error,
                done => return done,
            };
            sleep(RETRY_PAUSE).await;
        }
        Err(failure)
    }

    /// Carries out the steps that the rules ask for, until they have an answer.
    async fn attempt(
        self: &Arc<Self>,
        call: &Arc<PendingRequest>,
        until: Instant,
    ) -> Result<String, Error> {
        let mut permit: Option<MutexGuard<'_, WritePermit>> = None;
        loop {
            let Decision { step, seen, changes } = self.decide(call).await?;
            match step {
                RegistryAction::Response(response) => return Ok(response),
                RegistryAction::Ask(question) => {
                    permit = None;
                    self.learn(call, question).await?;
                }
                RegistryAction::Write(write) => {
                    let Some(permit) = permit.as_mut() else {
                        // The writers ahead will have outdated this decision.
                        drop(write);
                        permit = Some(self.permit.lock().await);
                        continue;
                    };
                    if self.write(permit, call, seen, write.records, changes).await?
                        == AppendOutcome::Committed
                    {
                        if !write.unchecked_versions.is_empty() {
                            tracing::warn!(
                                path = ?call.path,
                                versions = ?write.unchecked_versions,
                                "a new schema was not compared with versions that cannot be parsed"
                            );
                        }
                        return Ok(write.response);
                    }
                    if Instant::now() > until {
                        return Err(unavailable("other writes are ahead of this one"));
                    }
                    sleep(CONFLICT_PAUSE).await;
                    self.catch_up().await?;
                }
            }
        }
    }

    /// Decides the next step of a request.
    async fn decide(self: &Arc<Self>, call: &Arc<PendingRequest>) -> Result<Decision, Error> {
        let (threads, _share) = if call.request.is_by_id() {
            (&self.lookups, None)
        } else {
            (&self.queries, Some(self.queries.share(RequestOwner::of(&call.user.subject)).await))
        };
        let service = self.clone();
        let call = call.clone();
        let decide = move || {
            let state = service.state.read();
            let image = service.node.image()?;
            if state.position.leader.is_some_and(|it| image.topic(it.topic).is_none()) {
                return Err(unavailable("it was deleted"));
            }
            let step = service.node.with_user(&image, &call.user, |user| {
                state.registry.handle(&call.request, user, &lock(&call.findings))
            })?;
            let changes = match &step {
                RegistryAction::Write(write) => {
                    state.registry.changes(&call.request, &write.records)
                }
                RegistryAction::Response(_) | RegistryAction::Ask(_) => Vec::new(),
            };
            Ok(Decision { step, seen: state.position, changes })
        };
        threads.run(self.node.contained(decide)).await
    }

    /// Has a child process answer the question, or else waits for the user's share of them.
    async fn learn(
        &self,
        call: &Arc<PendingRequest>,
        question: ParserRequest,
    ) -> Result<(), Error> {
        if call.parser_share.get().is_none() {
            let owner = || RequestOwner::of(&call.user.subject);
            let Some(share) = self.parsers.try_share(owner()) else {
                // A question can have megabytes, and the rules will ask it again.
                drop(question);
                let _ = call.parser_share.set(self.parsers.share(owner()).await);
                return Ok(());
            };
            let _ = call.parser_share.set(share);
        }
        let call = call.clone();
        let mut workers = self.workers.clone();
        self.parsers.run(move || lock(&call.findings).learn(question, &mut workers)).await
    }

    async fn write(
        self: &Arc<Self>,
        permit: &mut WritePermit,
        call: &PendingRequest,
        seen: ReplayPosition,
        records: Vec<RegistryRecord>,
        changes: Vec<RegistryChange>,
    ) -> Result<AppendOutcome, Error> {
        if let Some(until) = permit.paused_until.take() {
            sleep_until(until).await;
        }
        let is_alone = self.node.image()?.brokers.len() == 1;
        let begun = Instant::now();
        let author = self.node.author(&call.user);
        let auditor = self.auditor(call);
        // The topic's thread writes the audit lines, because it goes on if the client has gone.
        let append = move |topic: &mut SchemasTopic| {
            let appended = topic.append(seen, &records, author.as_deref());
            let outcome = match &appended {
                Ok(AppendOutcome::Committed) => Outcome::Done,
                Err(error) if error.code == RegistryErrorCode::Timeout => Outcome::Unknown,
                // Nothing was stored. The request is decided again, or fails with a line.
                Ok(_) | Err(_) => return appended,
            };
            for change in &changes {
                audit(&auditor, change, outcome);
            }
            appended
        };
        let appended = self.with_topic(append).await?;
        if appended == AppendOutcome::Committed {
            // This is for the next requests. The change is stored, even if reading it fails.
            let _ = self.catch_up().await;
            permit.writes += 1;
            if !is_alone && permit.writes.is_multiple_of(WRITES_IN_A_ROW) {
                permit.paused_until = Some(Instant::now() + 2 * (begun.elapsed() + CONFLICT_PAUSE));
            }
        }
        Ok(appended)
    }

    fn auditor(&self, call: &PendingRequest) -> Auditor {
        let AclSubject { principal, host } = &call.user.subject;
        self.node.status.audit_log.auditor(Actor::new(principal, *host, None, Entrance::Registry))
    }

    async fn catch_up(self: &Arc<Self>) -> Result<(), Error> {
        let asked = (self.node.clocks.now)();
        self.with_topic(move |topic| topic.catch_up(asked)).await
    }

    async fn with_topic<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut SchemasTopic) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let service = self.clone();
        self.storage.run(move || work(&mut lock(&service.topic))).await
    }
}

fn audit(auditor: &Auditor, change: &RegistryChange, outcome: Outcome) {
    let RegistryChange { action, resource, old, new } = change;
    auditor.record(Change {
        action,
        resource,
        old,
        new,
        outcome: outcome.unchanged_if(old == new),
    });
}
