//! A consumer with a fixed set of partitions. Like Kafka's Java consumer, it has one fetch in
//! flight for each leader, and uses fetch sessions (KIP-227).
//!
//! Invariant: a connection never carries two fetches at once. Brokers answer in order, so a fetch
//! that waits for messages would delay the one behind it.

use std::sync::atomic::Ordering;

use ringlog_client_core::{FetchSession, SessionRequest};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{
    API, AbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    PartitionDataView, ResponseView,
};
use ringlog_wire::message::Message;

use self::commits::OffsetCommitter;
use self::reader::PartitionReader;
use crate::cluster::NO_LEADER;
use crate::error::Error;
use crate::measure::meter::{DueTimes, MILLISECOND, NEVER, Nanos, SECOND};
use crate::net::SocketReadiness;
use crate::net::dialer::DialTarget;
use crate::net::link::{BrokerLink, RETRY_PAUSE, SentRequest};
use crate::worker::{CHECK_INTERVAL, COORDINATOR, LoadClient, SILENCE_MAX, WorkerContext, token};

mod commits;
pub mod reader;

/// The fetches from one broker, or the partitions that wait for a leader.
struct FetchRoute {
    broker: i32,
    link: BrokerLink,
    session: RouteSession,
    retry_at: Nanos,
}

#[derive(Default)]
struct RouteSession {
    /// The offsets that the broker knows, by the positions of the readers.
    offsets: FetchSession<usize, i64>,
    /// The positions of the session's readers in the consumer.
    readers: Vec<usize>,
    /// Those of them that have moved since the last fetch.
    moved: Vec<usize>,
    /// Since when the route has been waiting for a response without an error.
    waits_since: Option<Nanos>,
}

/// The part of a consumer that its routes share.
struct ConsumerState {
    /// The group's position among those that read the same partitions.
    group: usize,
    /// The readers, in the order of their partitions.
    readers: Vec<PartitionReader>,
    /// When a reader last moved.
    moved_at: Nanos,
}

/// One consumer.
pub struct Consumer {
    /// The consumer's position among the clients of its worker.
    client: usize,
    state: ConsumerState,
    routes: Vec<FetchRoute>,
    commits: Option<OffsetCommitter>,
    /// The value of [`WorkerContext::changes`] at which the readers were last routed.
    changes: u64,
    /// When this consumer noticed that all producers have ended.
    producers_ended_at: Option<Nanos>,
    check_at: Nanos,
    is_finished: bool,
}

impl Consumer {
    /// Connects a consumer of the group with this name and position.
    pub fn open(
        cx: &mut WorkerContext<'_>,
        client: usize,
        group_name: &str,
        group: usize,
        readers: Vec<PartitionReader>,
    ) -> Result<Consumer, Error> {
        let mut consumer = Consumer {
            client,
            is_finished: readers.is_empty(),
            state: ConsumerState { group, readers, moved_at: 0 },
            routes: Vec::new(),
            commits: OffsetCommitter::open(cx, token(client, COORDINATOR), group_name)?,
            changes: 0,
            producers_ended_at: None,
            check_at: 0,
        };
        consumer.follow_leaders(cx);
        let mut routes = consumer.routes.iter_mut().filter(|route| route.broker != NO_LEADER);
        routes.try_for_each(|route| route.link.connect_now(cx))?;
        Ok(consumer)
    }

    /// Gives each reader to the route of its leader.
    fn follow_leaders(&mut self, cx: &mut WorkerContext<'_>) {
        self.changes = cx.changes;
        let leaders: Vec<i32> =
            self.state.readers.iter().map(|it| cx.leaders[it.partition]).collect();
        for &broker in &leaders {
            if self.routes.iter().all(|route| route.broker != broker) {
                let token = token(self.client, self.routes.len());
                let link = BrokerLink::new(token, DialTarget::Broker(broker), &[API]);
                self.routes.push(FetchRoute {
                    broker,
                    link,
                    session: RouteSession::default(),
                    retry_at: 0,
                });
            }
        }
        // A partition that moves has been waiting as long as its old route.
        let since = self.routes.iter().filter_map(|route| route.session.waits_since).min();
        for FetchRoute { broker, link, session, .. } in &mut self.routes {
            let readers: Vec<usize> =
                (0..leaders.len()).filter(|it| leaders[*it] == *broker).collect();
            if readers != session.readers {
                // The fetch in flight may wait for other partitions, or at a broker that hangs.
                link.close(cx);
                session.waits_since = since.filter(|_| !readers.is_empty());
                session.readers = readers;
                session.begin_again();
            }
        }
    }

    /// When the fetch that has waited longest should have been answered.
    fn overdue_since(&self, cx: &WorkerContext<'_>) -> Nanos {
        let since = self.routes.iter().filter_map(|route| route.session.waits_since).min();
        since.unwrap_or(NEVER) + Nanos::from(cx.options.consuming.max_wait_ms) * MILLISECOND
    }

    /// Whether the consumer has read all that it should.
    fn has_ended(&mut self, cx: &mut WorkerContext<'_>) -> Result<bool, Error> {
        let ConsumerState { readers, moved_at, .. } = &mut self.state;
        let Some(arrivals) = &cx.shared.arrivals else {
            cx.wake_at(cx.stop_at);
            let read = cx.shared.messages_read.load(Ordering::Relaxed);
            let has_enough = cx.options.messages.is_some_and(|messages| read >= messages);
            if cx.stop_at == NEVER && !has_enough {
                cx.check_timeout(*moved_at, &format!("no message followed the first {read}"))?;
            }
            return Ok(cx.now >= cx.stop_at
                || has_enough
                || readers.iter().all(PartitionReader::is_done));
        };
        if cx.shared.producers_running.load(Ordering::Acquire) > 0 {
            let may_end_soon = cx.now >= cx.stop_at || cx.options.messages.is_some();
            cx.wake_at(if may_end_soon { cx.now + RETRY_PAUSE } else { cx.stop_at });
            return Ok(false);
        }
        let ended_at = *self.producers_ended_at.get_or_insert_with(|| {
            for it in readers.iter_mut() {
                let end = arrivals.of(it.partition).end;
                it.end = Some(end);
                cx.counts.lag += (end - it.position).max(0) as u64;
            }
            cx.now
        });
        cx.check_timeout(ended_at.max(*moved_at), "an acknowledged message could not be read")?;
        Ok(readers.iter().all(PartitionReader::is_done) || *moved_at > ended_at + cx.drain)
    }
}

impl LoadClient for Consumer {
    fn step(&mut self, cx: &mut WorkerContext<'_>) -> Result<(), Error> {
        self.is_finished = self.is_finished || self.has_ended(cx)?;
        if self.is_finished {
            return Ok(());
        }
        if self.check_at <= cx.now {
            self.check_at = cx.now + CHECK_INTERVAL;
            let since = self.overdue_since(cx);
            cx.check_timeout(since, "a fetch was not answered")?;
            if since + SILENCE_MAX < cx.now {
                cx.cluster.want_refresh();
            }
        }
        cx.wake_at(self.check_at);
        if self.changes != cx.changes {
            self.follow_leaders(cx);
        }
        for FetchRoute { link, session, retry_at, .. } in &mut self.routes {
            if link.take_loss() {
                session.begin_again();
            }
            if cx.now < *retry_at {
                cx.wake_at(*retry_at);
            } else if !session.readers.is_empty() && link.waits_since().is_none() {
                session.waits_since.get_or_insert(cx.now);
                if link.can_send(cx) {
                    let request = session.next_request(cx, &self.state.readers);
                    link.send(cx.instant, &API, |version, out| request.write(version, out));
                }
            }
            link.flush(cx);
        }
        if let Some(commits) = &mut self.commits {
            commits.step(cx, &self.state.readers);
        }
        Ok(())
    }

    fn link(&mut self, link: usize) -> &mut BrokerLink {
        match &mut self.commits {
            Some(commits) if link == COORDINATOR => &mut commits.link,
            _ => &mut self.routes[link].link,
        }
    }

    fn receive(
        &mut self,
        cx: &mut WorkerContext<'_>,
        link: usize,
        ready: SocketReadiness,
    ) -> Result<(), Error> {
        if let Some(commits) = self.commits.as_mut().filter(|_| link == COORDINATOR) {
            return commits.receive(cx, ready);
        }
        let FetchRoute { link, session, retry_at, .. } = &mut self.routes[link];
        let mut errors = Vec::new();
        link.receive(cx, ready, |cx, sent, body| {
            self.state.take_response(cx, session, sent, body).map(|found| errors = found)
        })?;
        for (what, code) in errors {
            link.refused(cx, &format!("read {what}"), code)?;
            session.begin_again();
            *retry_at = cx.now + RETRY_PAUSE;
        }
        Ok(())
    }

    fn is_finished(&self) -> bool {
        self.is_finished
    }

    fn finish(&mut self, cx: &mut WorkerContext<'_>) {
        let since = self.overdue_since(cx);
        if !cx.options.has_producers() && since + CHECK_INTERVAL < cx.now {
            cx.counts.unanswered += 1;
            cx.second.fetch.waited(cx.now, &DueTimes::at(since, 1));
        }
        let caught_up = self.state.readers.iter().map(|reader| reader.caught_up_at).max();
        let seconds = caught_up.unwrap_or(0) as f64 / SECOND as f64;
        cx.counts.caught_up_after = cx.counts.caught_up_after.max(seconds);
    }
}

impl RouteSession {
    /// Has the next fetch name all partitions, and replace the broker's session.
    fn begin_again(&mut self) {
        drop(self.offsets.reset());
        self.moved.clone_from(&self.readers);
    }

    fn next_request(
        &mut self,
        cx: &WorkerContext<'_>,
        readers: &[PartitionReader],
    ) -> FetchRequest {
        let changes = self.moved.drain(..).map(|at| (at, Some(readers[at].position)));
        let SessionRequest { id, epoch, named, .. } = self.offsets.request(changes);
        let options = &cx.options.consuming;
        let by_topic = cx.cluster.by_topic(&named, |(at, _)| readers[*at].partition);
        let topics = by_topic.map(|(topic, own)| {
            let partitions = own.iter().map(|(at, offset)| FetchPartition {
                partition: topic.index(readers[*at].partition),
                fetch_offset: *offset,
                partition_max_bytes: options.partition_max_bytes as i32,
                ..FetchPartition::default()
            });
            FetchTopic {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partitions: partitions.collect(),
            }
        });
        FetchRequest {
            max_wait_ms: options.max_wait_ms.into(),
            min_bytes: options.min_bytes as i32,
            max_bytes: options.fetch_max_bytes as i32,
            isolation_level: options.isolation.code(),
            session_id: id,
            session_epoch: epoch,
            topics: topics.collect(),
            ..FetchRequest::default()
        }
    }
}

impl ConsumerState {
    /// Reads the batches of a response, and returns its errors with what they are about.
    fn take_response(
        &mut self,
        cx: &mut WorkerContext<'_>,
        session: &mut RouteSession,
        sent: SentRequest,
        body: &[u8],
    ) -> Result<Vec<(String, ErrorCode)>, Error> {
        let response = ResponseView::parse(sent.version, body)?;
        if !response.error_code().is_none() {
            return Ok(vec![("the topic".into(), response.error_code())]);
        }
        session.offsets.answered(response.session_id());
        // The view only counts aborted transactions. Few responses have any.
        let has_aborted =
            response.topics().flat_map(|it| it.partitions()).any(|it| it.aborted_count > 0);
        let decoded = has_aborted.then(|| FetchResponse::read(sent.version, body)).transpose()?;
        let mut decoded =
            decoded.into_iter().flat_map(|it| it.responses).flat_map(|it| it.partitions);
        let mut errors = Vec::new();
        let before = cx.second.fetch.messages;
        for told in response.topics() {
            let topic = cx.cluster.find(told.name, told.topic_id)?;
            for data in told.partitions() {
                let number = topic.number(data.index);
                let at = self.readers.binary_search_by_key(&number, |it| Some(it.partition));
                let at = at.map_err(|_| Error::protocol("a partition that was not asked for"))?;
                let aborted = decoded.next().and_then(|it| it.aborted_transactions);
                if !data.error_code.is_none() {
                    errors.push((format!("{}-{}", topic.name, data.index), data.error_code));
                } else if self.take_partition(cx, at, &data, aborted.unwrap_or_default())? {
                    session.moved.push(at);
                }
            }
        }
        let since = session.waits_since.take_if(|_| errors.is_empty()).unwrap_or(sent.at);
        let meter = &mut cx.second.fetch;
        let now = cx.now;
        if let messages @ 1.. = meter.messages - before {
            meter.requests += 1;
            meter.waited(now, &DueTimes::at(since, messages));
            cx.shared.messages_read.fetch_add(messages, Ordering::Relaxed);
        }
        Ok(errors)
    }

    /// Gives a partition's batches to the reader at this position. Returns whether it has moved.
    fn take_partition(
        &mut self,
        cx: &mut WorkerContext<'_>,
        at: usize,
        data: &PartitionDataView<'_>,
        aborted: Vec<AbortedTransaction>,
    ) -> Result<bool, Error> {
        let reader = &mut self.readers[at];
        let before = reader.position;
        let checks = cx.checks.get_mut(self.group);
        reader.take(data.records, aborted, checks, &mut cx.second.fetch).map_err(|error| {
            let name = cx.cluster.name_of(reader.partition);
            Error::protocol(format!("{name} at offset {}: {error}", reader.position))
        })?;
        if reader.position >= data.high_watermark {
            reader.caught_up_at = reader.caught_up_at.min(cx.now);
        }
        if reader.position == before {
            return Ok(false);
        }
        self.moved_at = cx.now;
        if let Some(arrivals) = &cx.shared.arrivals {
            let meter = &mut cx.second.end_to_end;
            arrivals.of(reader.partition).read(cx.now, self.group, reader.position, meter);
        }
        if cx.options.consuming.repeat && reader.is_done() {
            reader.position = reader.start;
        }
        Ok(true)
    }
}
