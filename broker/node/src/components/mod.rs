//! Routes requests, messages, completions and events to the components of a shard that
//! own them.

pub mod balancer;
mod handover;
mod portability;
pub mod publish;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use ringlog_api as api;
use ringlog_api::dispatch::RequestWork;
use ringlog_api::fetch::FetchQuotaGrant;
use ringlog_api::forward::AutoTopicCreation;
use ringlog_api::outcome::{AfterForward, EnvelopedRequest, ForwardFailure};
use ringlog_api::table::{ApiSpec, ListenerKind};
use ringlog_api::{HandlerOutcome, Request, ResponseTarget, table};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_cluster::membership::handle::{ForwardedRequest, MembershipMessage};
use ringlog_coordinators::group::streams::TopicCreation;
use ringlog_coordinators::share::state::StateResult;
use ringlog_ids::ShardId;
use ringlog_metadata::MetadataDelta;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metrics::offline::OfflineCause;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::replica::{AckRecipient, PartitionProgress};
use ringlog_partition::slab::{ForwardKey, LogKey, Slab};
use ringlog_shard::buf::Slice;
use ringlog_store::{ColdRead, FetchEntry, ReadPurpose, StoreEvent};
use ringlog_wire::ErrorCode;

use crate::components::balancer::ShardBalancer;
use crate::components::handover::ShardHandover;
use crate::components::publish::MetadataPublisher;
use crate::context::Context;
use crate::context::outbox::Responder;
use crate::coordinators::Coordinators;
use crate::coordinators::calls::CoordinatorCalls;
use crate::coordinators::creations::RequestedTopics;
use crate::logs::checkpoints::OffsetCheckpoints;
use crate::logs::cleaner::LogCleaner;
use crate::logs::flushes::FlushTimers;
use crate::logs::gaps;
use crate::logs::lifecycle::LogManager;
use crate::logs::producers::ProducerStateMaintenance;
use crate::logs::pulse::WriteProgressMonitor;
use crate::logs::retention::RetentionChecks;
use crate::logs::usage::UsageMeter;
use crate::message::event::{ShardEvent, ShareEvent, ShareStateCaller};
use crate::message::handover::HandoverMessage;
use crate::message::{BusMessage, CoordinatorCaller, JobCompletion, LinkMessage};
use crate::mirroring::Mirroring;
use crate::peers::PeerBrokers;
use crate::replication::{ReplicationState, upkeep};
use crate::requests::fetch::PendingFetches;
use crate::requests::long_requests::LongRequests;
use crate::requests::off_shard::ResponseJobs;
use crate::requests::offsets::OffsetLookups;
use crate::requests::partition_calls::PartitionCalls;
use crate::requests::produce::{PendingProduces, PooledProduceData, fail_unacked};
use crate::shares::SharePartitionManager;
use crate::tier::{TierComponents, downloads};

/// The most topics that a shard is having created automatically. Clients ask again for the others.
const AUTO_CREATIONS_MAX: usize = 10_000;

/// Who waits for the controller's response to a forwarded request.
pub enum ForwardOrigin {
    /// A client, with the function that decides what it gets. Its request may create the topic of
    /// a coordinator.
    Client {
        to: ResponseTarget,
        after: AfterForward,
        creates: Option<CoordinatorKind>,
        _charge: MemoryCharge,
    },
    /// Nobody, because these topics are created automatically.
    AutoCreation { names: Vec<String>, _charge: MemoryCharge },
    /// A streams group that needs its internal topics.
    Group(RequestedTopics),
    /// The share partitions that need the dead-letter topic with this name.
    DeadLetters(String),
    /// The calls to share coordinators, which need `__share_group_state`.
    ShareState,
}

/// A request has had no effect, because there is no room for its response.
pub struct ResponsePostponed;

/// All components of a shard except its client connections.
#[derive(Default)]
pub struct Components {
    pub produces: PendingProduces,
    pub fetches: PendingFetches,
    pub shares: SharePartitionManager,
    pub offsets: OffsetLookups,
    pub partition_calls: PartitionCalls,
    pub coordinators: Coordinators,
    pub coordinator_calls: CoordinatorCalls,
    pub long_requests: LongRequests,
    pub response_jobs: ResponseJobs,
    /// The requests that wait for the controller.
    pub forwarded: Slab<ForwardKey, ForwardOrigin>,
    /// The topics of all [`ForwardOrigin::AutoCreation`]s.
    pub auto_creations: BTreeSet<String>,
    pub publisher: MetadataPublisher,
    pub balancer: ShardBalancer,
    pub handover: ShardHandover,
    pub peers: PeerBrokers,
    pub mirroring: Mirroring,
    pub replication: ReplicationState,
    pub lifecycle: LogManager,
    pub retention: RetentionChecks,
    pub tier: TierComponents,
    pub cleaner: LogCleaner,
    pub flushes: FlushTimers,
    pub checkpoints: OffsetCheckpoints,
    pub producers: ProducerStateMaintenance,
    pub pulse: WriteProgressMonitor,
    pub usage: UsageMeter,
    /// A buffer for one log's commit; only its capacity is kept.
    pub advanced: PartitionProgress,
}

impl Components {
    /// Handles a client's request. The reply goes through the outbox, now or later. `pooled` is
    /// the part of a produce request that was received into pool memory, and `grant` is what a
    /// fetch may read. Returns how many bytes were decompressed.
    ///
    /// # Errors
    /// The handler's own response has more than `response_max` bytes. Handlers change no state, so
    /// the request can be handled again later.
    pub fn request(
        &mut self,
        cx: &mut Context<'_>,
        spec: &ApiSpec,
        request: &Request<'_>,
        pooled: Option<PooledProduceData>,
        grant: FetchQuotaGrant,
        response_max: usize,
    ) -> Result<usize, ResponsePostponed> {
        if let Some(list) = spec.long_list(request) {
            self.long_requests.begin(cx, list, request);
            return Ok(0);
        }
        let to = request.response_target();
        let mut decompressed = 0;
        match cx.run_handler(to, |metadata| api::dispatch::prepare(metadata, spec, request)) {
            None => {}
            Some(RequestWork::Produce(view)) => {
                decompressed = self.produces.begin(cx, request, &view, pooled);
            }
            Some(RequestWork::Fetch(view)) => self.fetches.begin(cx, request, &view, grant),
            Some(RequestWork::Share(parsed)) => self.shares.begin(cx, request, parsed, grant),
            Some(RequestWork::Link) => self.replication.links.report(cx, request),
            Some(RequestWork::Refused(outcome)) => self.carry_out(cx, to, outcome),
            Some(RequestWork::Handled(outcome)) => {
                if outcome.own_response_bytes() > response_max {
                    return Err(ResponsePostponed);
                }
                self.carry_out(cx, to, outcome);
            }
        }
        self.deliver_events(cx);
        Ok(decompressed)
    }

    fn carry_out(&mut self, cx: &mut Context<'_>, to: ResponseTarget, outcome: HandlerOutcome) {
        match outcome {
            HandlerOutcome::Respond(response) => cx.respond(to, response),
            HandlerOutcome::RespondAndCreate(response, creation) => {
                cx.respond(to, response);
                self.auto_create(cx, *creation);
            }
            HandlerOutcome::RespondAndMove(response, partitions, shard) => {
                cx.respond(to, response);
                let moves = partitions.into_iter().map(|partition| (partition, shard)).collect();
                cx.post(ShardId::FIRST, BusMessage::ShardMove(HandoverMessage::Wanted(moves)));
            }
            HandlerOutcome::RespondOffShard(job) => self.response_jobs.begin(cx, to, job),
            HandlerOutcome::Close(why) => cx.close(to.conn, why),
            HandlerOutcome::TooLarge(why) => {
                cx.report_too_large(&why);
                cx.close(to.conn, why);
            }
            HandlerOutcome::CallCoordinators(call) => self.coordinator_calls.begin(cx, to, call),
            HandlerOutcome::CallPartitions(call) => {
                self.partition_calls.begin(cx, &mut self.coordinators, to, call)
            }
            HandlerOutcome::FindOffsets(lookups, respond) => {
                self.offsets.begin(cx, to, lookups, respond)
            }
            HandlerOutcome::ReadShareOffsets(call) => {
                self.coordinator_calls.share_offsets.begin(cx, to, call)
            }
            HandlerOutcome::Forward(wrapped, after) => {
                let mut wrapped = *wrapped;
                let key = self.forwarded.insert(ForwardOrigin::Client {
                    to,
                    after,
                    creates: wrapped.creates,
                    _charge: cx.account.charge(MemoryCategory::Calls, wrapped.bytes),
                });
                match wrapped.check.take() {
                    Some(check) => {
                        cx.spawn_unordered(move || JobCompletion::Checked(key, wrapped, check()))
                    }
                    None => send_to_controller(cx, key, wrapped),
                }
            }
            HandlerOutcome::Diagnose(respond) => {
                cx.outbox.undiagnosed.push(Responder { to, respond })
            }
            HandlerOutcome::TakeProducerId(respond) => {
                self.coordinators.producer_ids.serve(cx, Responder { to, respond })
            }
        }
    }

    /// Asks the controller for the topics that this shard is not asking for already.
    fn auto_create(&mut self, cx: &mut Context<'_>, mut creation: AutoTopicCreation) {
        creation.topics.retain(|topic| !self.auto_creations.contains(&topic.name));
        creation.topics.truncate(AUTO_CREATIONS_MAX - self.auto_creations.len());
        if creation.topics.is_empty() {
            return;
        }
        let names = Vec::from_iter(creation.topics.iter().map(|topic| topic.name.clone()));
        self.auto_creations.extend(names.iter().cloned());
        let wrapped = api::forward::for_client(creation);
        let _charge = cx.account.charge(MemoryCategory::Calls, wrapped.bytes);
        self.forward(cx, ForwardOrigin::AutoCreation { names, _charge }, wrapped);
    }

    /// Runs one piece of a long request.
    pub fn continue_long_request(&mut self, cx: &mut Context<'_>) {
        let Some(piece) = self.long_requests.step(cx) else { return };
        let request = piece.request();
        let spec = table::find(ListenerKind::Broker, request.api.key).expect("it was found before");
        match spec.limit.check(&request) {
            Ok(_) => _ = self.request(cx, spec, &request, None, FetchQuotaGrant::ALL, usize::MAX),
            Err(why) => self.carry_out(cx, request.response_target(), why.into()),
        }
    }

    /// Forwards the request of the coordinator `log_key` for a streams group's internal topics.
    fn create_topics(&mut self, cx: &mut Context<'_>, log_key: LogKey, creation: TopicCreation) {
        let asker = ForwardOrigin::Group(RequestedTopics::new(log_key, &creation));
        self.forward(cx, asker, api::forward::for_streams_group(creation));
    }

    fn forward(&mut self, cx: &mut Context<'_>, asker: ForwardOrigin, wrapped: EnvelopedRequest) {
        let key = self.forwarded.insert(asker);
        send_to_controller(cx, key, wrapped);
    }

    /// Group commit, at the end of a turn. Every log that was touched acknowledges its newly
    /// durable records and submits its new writes. This also delivers the shard's messages to
    /// itself.
    pub fn commit(&mut self, cx: &mut Context<'_>) {
        cx.store().begin_commit();
        // Each step can make work for an earlier one. For example, an acknowledgement lets a
        // coordinator append again. So a step runs only when all earlier ones have nothing left,
        // and then does its work for all logs at once.
        loop {
            self.deliver_events(cx);
            self.publisher.report(cx, &self.lifecycle, &self.checkpoints);
            if let Some(message) = cx.outbox.local.pop_front() {
                self.message(cx, cx.metadata.shard, message);
            } else if let Some(log_key) = cx.logs.next_touched() {
                self.commit_log(cx, log_key);
            } else if cx.store().write_journals() {
                // The write has marked its logs again, and their commits acknowledge the records.
                continue;
            } else if self.replication.pushing.has_work() {
                self.replication.pushing.flush(cx, &mut self.replication.links);
            } else if self.fetches.has_woken() {
                // Run fetches after all logs, so that one pass covers all partitions that have
                // changed.
                self.fetches.run_woken(cx);
            } else if !cx.store().start_queued(|purpose| self.is_wanted(purpose)) {
                // The scheduler comes last, so that it chooses among all requests of this turn.
                break;
            }
        }
    }

    /// When [`Components::commit`] has new work, or a delayed write or read to start.
    pub fn commit_deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        let has_news = !cx.outbox.events.is_empty() || !cx.outbox.local.is_empty();
        let has_pushes = self.replication.pushing.has_work();
        if has_news || has_pushes || cx.logs.has_touched() || self.fetches.has_woken() {
            return Some(cx.reactor.now());
        }
        cx.logs.deadline(cx.reactor.now())
    }

    /// Lets every component look at a log that has changed in this turn.
    fn commit_log(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        // First the clients: move the high watermark, and answer those who have waited for it.
        // `self.advanced` is only a buffer that saves allocations.
        let mut advanced = std::mem::take(&mut self.advanced);
        replica.partition_mut().advance(&mut advanced);
        let topic_partition = replica.topic_partition();
        let leader = replica.partition().followed();
        self.notify(cx, log_key, &mut advanced);
        self.advanced = advanced;
        upkeep::propose_isr(cx, log_key);
        self.partition_calls.check_deletions(cx, log_key);
        self.coordinators.progress(cx, log_key);
        // Then the disk, because the steps above may have appended records.
        cx.store().commit(log_key);
        self.flushes.after_commit(cx, log_key);
        RetentionChecks::after_commit(cx, log_key);
        self.producers.count_producers(cx, log_key);
        self.producers.note_encoding(cx.logs, log_key);
        // This may take the log out of the table, so the steps after it name only the partition.
        self.lifecycle.after_commit(cx, log_key);
        let ReplicationState { pushing, links, .. } = &mut self.replication;
        pushing.partition_changed(cx, links, topic_partition);
        if let Some(leader) = leader {
            self.peers.log_changed(cx, topic_partition, leader);
        }
    }

    /// Notifies the fetches, produce requests and markers that wait for the partition `log_key`.
    fn notify(&mut self, cx: &mut Context<'_>, log_key: LogKey, advanced: &mut PartitionProgress) {
        // Wake consumers first, so that an acknowledged record can be read on any connection.
        self.fetches.notify(cx, advanced);
        self.shares.partitions.log_changed(cx, log_key);
        for (waiter, error) in advanced.acknowledged.drain(..) {
            match waiter.what {
                AckRecipient::Produce(request) => {
                    self.produces.acknowledged(cx, log_key, request, waiter, error)
                }
                AckRecipient::Marker(request) => {
                    let entry = waiter.entry;
                    cx.post(waiter.shard, BusMessage::MarkerWritten { request, entry, error });
                }
            }
        }
    }

    /// A message from shard `from`, which may be this shard.
    pub fn message(&mut self, cx: &mut Context<'_>, from: ShardId, message: BusMessage) {
        let Components { produces, fetches, offsets, partition_calls, coordinators, .. } = self;
        match message {
            BusMessage::Produce(parts) => produces.serve_shard(cx, from, parts),
            BusMessage::Produced(results) => {
                results.into_iter().for_each(|(key, result)| produces.produced(cx, key, result))
            }
            BusMessage::UnackedFailed { conn, error } => fail_unacked(cx, conn, error),
            BusMessage::Fetch(part) => fetches.serve_shard(cx, from, part),
            BusMessage::Fetched { request, pass, results, lacks_memory } => {
                fetches.fetched(cx, request, pass, results, lacks_memory);
            }
            BusMessage::Wake { request } => fetches.wake_fetch(cx, request),
            BusMessage::Moved(moved) => {
                moved.into_iter().for_each(|(key, index)| fetches.session_moved(cx, key, index))
            }
            BusMessage::Handover(message) => fetches.hand_over(cx, from, *message),
            BusMessage::ShardMove(message) => self.handover_message(cx, from, message),
            BusMessage::TierJobEnded(log, job) => self.tier.replicas.deliver(cx, log, *job),
            BusMessage::MarkerWritten { request, entry, error } => {
                partition_calls.marker_written(cx, coordinators, request, entry, error)
            }
            BusMessage::Share(message) => self.shares.message(cx, fetches, from, *message),
            BusMessage::Link(link, LinkMessage::Report(report)) => {
                self.replication.pushing.report(cx, link, report)
            }
            BusMessage::Link(link, LinkMessage::Pushes(pushes)) => {
                for (push, records) in pushes {
                    self.replication.links.push(cx, link, push, records);
                }
            }
            BusMessage::Link(link, LinkMessage::Closed) => {
                self.replication.pushing.link_closed(link)
            }
            BusMessage::Offsets { request, lookups, wanted } => {
                offsets.serve_shard(cx, from, request, wanted, lookups);
            }
            BusMessage::OffsetsFound { request, results } => {
                offsets.offsets_found(cx, request, results);
            }
            BusMessage::EndsFound { request, ends } => {
                self.coordinator_calls.share_offsets.ends_found(cx, request, ends);
            }
            BusMessage::Subrequests { request, entries } => {
                partition_calls.serve_shard(cx, coordinators, from, request, &entries);
            }
            BusMessage::PartitionResponses { request, responses } => {
                partition_calls.answered(cx, coordinators, request, responses);
            }
            BusMessage::Coordinate { caller, requester, topic_partition, subrequest } => {
                coordinators.asked(cx, from, caller, requester, topic_partition, subrequest);
            }
            BusMessage::Coordinated { caller, response } => match caller {
                CoordinatorCaller::Client(key, entry) => {
                    self.coordinator_calls.answered(cx, key, entry, response);
                }
                CoordinatorCaller::Produce(key) => produces.transaction_verified(cx, key, response),
                CoordinatorCaller::OffsetCommit(key) => {
                    coordinators.offsets_verified(cx, key, response);
                }
                CoordinatorCaller::Inquiry(round) => {
                    partition_calls.settlements.answered(cx, coordinators, round, response);
                }
                CoordinatorCaller::ShareState(key) => {
                    let result = ringlog_coordinators::CoordinatorResponse::state_result(response);
                    self.coordinator_calls.share_state.answered(cx, key, result);
                }
                CoordinatorCaller::ShareOffsets(key, at) => {
                    self.coordinator_calls.share_offsets.listed(cx, key, at, response);
                }
            },
            BusMessage::CheckpointsSaved(dir, topic_partition, is_saved) => {
                self.lifecycle.checkpoints_saved(cx, dir, topic_partition, is_saved)
            }
            BusMessage::MovePrepared(log_key, is_saved) => {
                self.lifecycle.move_prepared(cx, log_key, is_saved)
            }
            BusMessage::LogStartsSaved(starts) => self.peers.log_starts_saved(cx, starts),
            BusMessage::RecoveryPoints(ends) => self.checkpoints.reported(cx, ends),
            BusMessage::SaveCheckpoints(dir, topic_partition) => {
                self.checkpoints.save(cx, from, dir, topic_partition)
            }
        }
    }

    /// The controller has answered the request that was forwarded under `key`, or will not answer.
    pub fn forwarding_ended(
        &mut self,
        cx: &mut Context<'_>,
        key: ForwardKey,
        sent: &EnvelopedRequest,
        result: Result<Vec<u8>, ForwardFailure>,
    ) {
        match self.forwarded.remove(key) {
            Some(ForwardOrigin::Client { to, after, creates, .. }) => {
                if let Some(kind) = creates {
                    self.coordinators.own_topic_created(cx, kind, &result);
                }
                if result == Err(ForwardFailure::Backlog) {
                    let whom = format_args!("a client's {} request", to.api.name);
                    cx.refused(ExhaustedResource::ControllerQueue, ResponsibleParty::Client, &whom);
                }
                let outcome = cx.run_handler(to, |metadata| after(metadata, sent, result));
                if let Some(outcome) = outcome {
                    self.carry_out(cx, to, outcome);
                }
            }
            Some(ForwardOrigin::AutoCreation { names, .. }) => {
                if result == Err(ForwardFailure::Backlog) {
                    cx.refused(
                        ExhaustedResource::ControllerQueue,
                        ResponsibleParty::Client,
                        &"a client's new topic",
                    );
                }
                for name in &names {
                    self.auto_creations.remove(name);
                }
                if let Some((topic, why)) = api::forward::not_created(names, result).pop()
                    && cx.log_limiter.allow()
                {
                    tracing::warn!(topic, why, "a topic cannot be created automatically");
                }
            }
            Some(ForwardOrigin::Group(asked)) => {
                self.coordinators.topics_created(cx, asked, result)
            }
            Some(ForwardOrigin::ShareState) => {
                self.coordinators.own_topic_created(cx, CoordinatorKind::Shares, &result);
                self.coordinator_calls.share_state.creation_ended(cx);
            }
            Some(ForwardOrigin::DeadLetters(topic)) => self.shares.post.created(topic, result),
            None => {}
        }
    }

    /// Applies a change of the cluster's metadata.
    pub fn apply_delta(&mut self, cx: &mut Context<'_>, delta: &MetadataDelta) {
        self.publisher.apply(
            cx,
            delta,
            &mut self.lifecycle,
            &mut self.checkpoints,
            &mut self.coordinators,
        );
        self.peers.brokers_changed(cx);
        self.mirroring.apply_delta(cx, delta);
        self.tier.upkeep.follow(cx, delta);
        self.shares.metadata_changed();
        self.fetches.logs_changed(cx);
        if cx.metadata.config.authorizer.is_some() && !Arc::ptr_eq(&delta.old.acls, &delta.new.acls)
        {
            self.fetches.rights_changed(cx);
            self.shares.requests.end_fetches(cx);
            self.replication.links.rights_changed(cx);
        }
        if delta.begins_leadership_of(cx.shared.config.node_id) {
            self.fetches.expect_new_partitions(cx);
        }
    }

    /// A job on a helper thread has ended.
    pub fn completed(&mut self, cx: &mut Context<'_>, completion: JobCompletion) {
        match completion {
            JobCompletion::Store(job) => {
                cx.store().job_done(job);
                while let Some(read) = cx.store().next_search() {
                    self.search(cx, read);
                }
            }
            JobCompletion::Checked(key, wrapped, Ok(())) => {
                send_to_controller(cx, key, wrapped);
            }
            JobCompletion::Checked(key, wrapped, Err(why)) => {
                let failure = ForwardFailure::Invalid(why.to_string());
                self.forwarding_ended(cx, key, &wrapped, Err(failure));
            }
            JobCompletion::MirrorSecurity { name, mirror, security } => {
                self.mirroring.security_read(cx.reactor.now(), &name, &mirror, security)
            }
            JobCompletion::ResponseBuilt(response) => self.response_jobs.built(cx, response),
            JobCompletion::HeapTrimmed => {}
            JobCompletion::BalancePlanned(decision, planner) => self.planned(decision, planner),
            JobCompletion::PlacementSaved(result) => self.balancer.placement_saved(result),
            JobCompletion::BatchChecked(checked) => self.produces.batch_checked(cx, checked),
            JobCompletion::DeadLetters(key, batch, offsets) => {
                self.shares.post.built(cx, key, batch, offsets)
            }
            JobCompletion::Rescued(log_key, result) => {
                self.lifecycle.rescued(cx, log_key, result.ok())
            }
            JobCompletion::Background(of_store, result) => {
                cx.store().job_done(of_store);
                self.completed(cx, *result);
            }
            JobCompletion::AbortedIndex { entry_ref, log_key, search, plan, queue, bytes } => {
                self.fetches.on_index_read(cx, entry_ref, log_key, (search, plan), queue, bytes);
            }
            JobCompletion::Bucket(job) => self.tier.upkeep.job_done(cx, job),
            JobCompletion::Backup(job) => self.tier.backups.job_done(cx, &self.coordinators, job),
            JobCompletion::Cleaner(job) => self.cleaner.job_done(cx, job),
            JobCompletion::Tier(log, job) => self.tier.replicas.job_done(cx, log, job),
            JobCompletion::Download(download, result) => downloads::answered(cx, download, result),
            JobCompletion::Repair(check, job) => self.replication.repairs.job_done(cx, check, job),
            JobCompletion::LogOpened(dir, topic_partition, it) => {
                self.lifecycle.log_opened(cx, dir, topic_partition, *it)
            }
            JobCompletion::FilesRemoved(dir, paths, it) => {
                self.retention.removed(cx, dir, paths, it)
            }
            JobCompletion::LogRemoved(dir) => self.lifecycle.log_removed(dir),
            JobCompletion::Move(job) => self.lifecycle.move_job_done(cx, *job),
            JobCompletion::LogClosed(dir, topic_partition, it) => {
                self.lifecycle.log_closed(dir, topic_partition, it.is_ok())
            }
            JobCompletion::CheckpointsWritten(dir, it) => self.checkpoints.written(cx, dir, it),
        }
    }

    /// Delivers the parts' events to each other until none is left.
    pub fn deliver_events(&mut self, cx: &mut Context<'_>) {
        while let Some(event) = cx.outbox.events.pop_front() {
            match event {
                ShardEvent::Advanced(log_key, mut advanced) => {
                    self.notify(cx, log_key, &mut advanced);
                    self.offsets.resume_searches(cx, log_key);
                }
                ShardEvent::PieceAnswered(conn, response) => {
                    self.long_requests.answered(cx, conn, *response)
                }
                ShardEvent::Elected(log_key) => {
                    self.fetches.logs_changed(cx);
                    self.coordinators.schedule_load(log_key);
                    self.partition_calls.settlements.elected(cx, log_key);
                    self.mirroring.elected(cx, log_key);
                }
                ShardEvent::Resigned(log_key) => {
                    self.coordinators.unload(cx, log_key);
                    self.shares.partitions.resigned(cx, log_key);
                }
                ShardEvent::Follow(topic_partition, leader) => {
                    self.peers.follow(cx, topic_partition, leader)
                }
                ShardEvent::TierRole(log_key) => self.tier.replicas.role_applied(cx, log_key),
                ShardEvent::Reconciled(topic_partition) => {
                    self.lifecycle.apply_role(cx, topic_partition)
                }
                ShardEvent::NoSpaceToFollow(topic_partition) => {
                    let why = "there is no disk space to replicate the leader's records";
                    self.lifecycle.outages.went_offline(
                        cx,
                        topic_partition,
                        OfflineCause::DiskFull,
                        &why,
                    );
                }
                ShardEvent::SendMarker(leader, marker) => {
                    self.peers.write_marker(cx, leader, marker)
                }
                ShardEvent::SendVerification(broker, asked) => self.peers.verify(cx, broker, asked),
                ShardEvent::SendInquiry(inquiry) => self.peers.inquire(cx, inquiry),
                ShardEvent::DescribeListed(listed) => self.peers.describe_listed(cx, listed),
                ShardEvent::Superseded { log_key, producer_id, epoch } => {
                    self.partition_calls.settlements.superseded(cx, log_key, producer_id, epoch)
                }
                ShardEvent::AskShareState(caller, key, request) => {
                    self.coordinator_calls.share_state.ask(cx, caller, key, request)
                }
                ShardEvent::ShareStateAnswered(to, result) => {
                    self.share_state_answered(cx, to, result)
                }
                ShardEvent::CreateShareStateTopic(request) => {
                    self.forward(cx, ForwardOrigin::ShareState, *request)
                }
                ShardEvent::SendShareState(broker, call) => {
                    self.peers.ask_share_state(cx, broker, call)
                }
                ShardEvent::FindEnds(leader, lookup) if leader == cx.metadata.config.node_id => {
                    self.offsets.find_ends(cx, lookup)
                }
                ShardEvent::FindEnds(leader, lookup) => self.peers.find_ends(cx, leader, lookup),
                ShardEvent::LogFailed(log_key) => self.produces.log_failed(cx, log_key),
                ShardEvent::Read(read) => cx.store().read(read),
                ShardEvent::Store(event) => self.store_event(cx, event),
                ShardEvent::Share(event) => self.share_event(cx, event),
                ShardEvent::Verify(log_key) => self.replication.repairs.verify(cx, log_key),
                ShardEvent::Repaired(log_key) => self.cleaner.repaired(log_key),
                ShardEvent::CreateTopics(log_key, creation) => {
                    self.create_topics(cx, log_key, *creation)
                }
                ShardEvent::WriteMarkers(coordinator, markers) => {
                    self.partition_calls.write_markers(
                        cx,
                        &mut self.coordinators,
                        coordinator,
                        markers,
                    );
                }
            }
        }
    }

    fn store_event(&mut self, cx: &mut Context<'_>, event: StoreEvent) {
        match event {
            StoreEvent::ReadDone(purpose, slices) => self.read_done(cx, purpose, slices),
            StoreEvent::Damaged(log_key, offset, purpose) => {
                let waits = self.replication.repairs.found(cx, log_key, offset);
                let slices = if waits { Ok(Vec::new()) } else { Err(ErrorCode::CorruptMessage) };
                self.read_done(cx, purpose, slices);
            }
            StoreEvent::Gap(read, end) => self.gap_found(cx, read, end),
            StoreEvent::Search(read) => self.search(cx, read),
            StoreEvent::SearchDone { request, at, found } => {
                self.offsets.offset_search_done(cx, request, at, Ok(found));
            }
        }
    }

    /// The events of share partitions.
    fn share_event(&mut self, cx: &mut Context<'_>, event: ShareEvent) {
        let SharePartitionManager { partitions, post, .. } = &mut self.shares;
        match event {
            ShareEvent::Read(key, from, read) => partitions.read_done(cx, key, from, read),
            ShareEvent::StartFound(key, found) => partitions.start_found(cx, key, found),
            ShareEvent::DeadLettersDue => post.begin(cx, partitions, &mut self.fetches),
            ShareEvent::WriteDeadLetters(letters) => match cx.metadata.remote_leader(letters.to) {
                Some(leader) => self.peers.send_letters(cx, leader, letters),
                None => self.produces.write_letters(cx, letters),
            },
            ShareEvent::DeadLettersWritten(key, error) => post.written(cx, partitions, key, error),
            ShareEvent::CreateDeadLetterTopic(topic) => {
                let asker = ForwardOrigin::DeadLetters(topic.name.clone());
                self.forward(cx, asker, api::forward::for_broker(topic));
            }
        }
    }

    /// Lets a read wait for the records before `end`, or skip them. Another broker's repair always
    /// skips, or two replicas with the same gap would wait for each other.
    fn gap_found(&mut self, cx: &mut Context<'_>, read: ColdRead, end: i64) {
        if let Some((from, ..)) = read.purpose.range()
            && !self.fetches.is_for_repair(read.purpose)
            && gaps::must_fill(cx, read.log_key, from..end)
        {
            cx.emit(StoreEvent::Damaged(read.log_key, end - 1, read.purpose));
        } else {
            cx.store().skip_to(read, end);
        }
    }

    fn share_state_answered(
        &mut self,
        cx: &mut Context<'_>,
        to: ShareStateCaller,
        result: StateResult,
    ) {
        match to {
            ShareStateCaller::Metrics(call) => self.coordinators.progress_answered(call, result),
            ShareStateCaller::Partition(key) => {
                self.shares.partitions.state_answered(cx, &mut self.offsets, key, result)
            }
            ShareStateCaller::Group(call, topic_partition) => {
                self.coordinators.state_answered(cx, call, topic_partition, result)
            }
            ShareStateCaller::Offsets(call, at, entry) => {
                self.coordinator_calls.share_offsets.state_read(cx, call, at, entry, result)
            }
        }
    }

    fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        purpose: ReadPurpose,
        slices: Result<Vec<Slice>, ErrorCode>,
    ) {
        match purpose {
            ReadPurpose::Fetch { entry_ref, .. } => {
                self.fetches.fetch_read_done(cx, entry_ref, slices);
            }
            ReadPurpose::Push { link, stream, log_key, .. } => {
                self.replication.pushing.read_done(cx, link, stream, log_key, slices);
            }
            ReadPurpose::LastBatch { log_key, .. } => self.mirroring.read_done(cx, log_key, slices),
            ReadPurpose::Backup { log_key, from, .. } => {
                self.tier.backups.read_done(cx, &self.coordinators, log_key, from, &slices);
            }
            ReadPurpose::Load { incarnation, from, .. } => {
                self.coordinators.load_read_done(cx, incarnation, from, slices);
            }
            ReadPurpose::Offsets { request, at, .. } => {
                // A timestamp search returns no slices, so success here means that memory ran out.
                // Clients of every version retry on this error code.
                let found = slices.and(Err(ErrorCode::LeaderNotAvailable));
                self.offsets.offset_search_done(cx, request, at, found);
            }
        }
    }

    fn search(&mut self, cx: &mut Context<'_>, read: ColdRead) {
        match read.purpose {
            ReadPurpose::Offsets { request, .. } if self.offsets.is_wanted(request) => {
                self.offsets.search(cx, read);
            }
            purpose => self.read_done(cx, purpose, Err(ErrorCode::NetworkException)),
        }
    }

    fn is_wanted(&self, purpose: &ReadPurpose) -> bool {
        match *purpose {
            ReadPurpose::Fetch { entry_ref: FetchEntry { request, .. }, .. } => {
                self.fetches.contains(request)
            }
            ReadPurpose::Push { .. }
            | ReadPurpose::LastBatch { .. }
            | ReadPurpose::Backup { .. } => true,
            ReadPurpose::Offsets { request, .. } => self.offsets.contains(request),
            ReadPurpose::Load { incarnation, .. } => self.coordinators.is_running(incarnation),
        }
    }
}

/// Hands a request to the membership thread. [`Components::forwarding_ended`] gets the response.
fn send_to_controller(cx: &Context<'_>, key: ForwardKey, wrapped: EnvelopedRequest) {
    let forward = ForwardedRequest { shard: cx.metadata.shard, key, wrapped };
    cx.shared.cluster.post(MembershipMessage::Forward(forward));
}
