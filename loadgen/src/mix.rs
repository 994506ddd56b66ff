//! Runs producers and consumers together. Each *tail consumer* reads all new messages, and
//! *catch-up readers* read older data at the same time. Each worker writes and reads its own share
//! of the partitions, so a message is sent and received on the same thread.
//!
//! The run ends when the producers have finished and the tail consumers have read all acknowledged
//! messages. The catch-up readers reread their data until then.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use mio::{Poll, Registry};

use crate::arrivals::Arrivals;
use crate::checker::Checker;
use crate::client::Readiness;
use crate::cluster::Cluster;
use crate::consume::reader::{Checks, Watch};
use crate::consume::{Consumer, Plan};
use crate::drive::{self, Engine};
use crate::error::Error;
use crate::options::{Common, Consuming, From, MixOptions, Producing};
use crate::produce::Producer;
use crate::report::{Report, Side};
use crate::workers::{self, Worker};

/// Runs `ringlog-loadgen mix`. Returns `Err` if the run could not start. A later failure is
/// recorded in the report.
pub fn run(options: &MixOptions) -> Result<Report<MixOptions>, Error> {
    options.check()?;
    let mut common = options.common.clone();
    common.connections = options.producers.unwrap_or(common.connections);
    let reading = |consumers| Reading {
        consumers,
        connections: options.consumer_connections,
        options: &options.consuming,
    };
    let catch_up = CatchUp {
        reading: reading(options.readers()),
        from: options.readers_from.unwrap_or(From::Earliest),
        topic: options.readers_topic.as_ref().unwrap_or(&common.topic).clone(),
    };
    let tail = reading(options.consumers);
    measure("mix", &common, &options.producing, &tail, Some(&catch_up), options.clone())
}

/// The settings of a set of consumers.
#[derive(Clone, Copy, Debug)]
pub struct Reading<'a> {
    /// The number of consumers. Each reads every message.
    pub consumers: usize,
    /// Connections per consumer; by default one per leader.
    pub connections: Option<usize>,
    /// The settings of the fetch requests.
    pub options: &'a Consuming,
}

/// How older data is read.
#[derive(Clone, Debug)]
pub struct CatchUp<'a> {
    /// The consumers' settings.
    pub reading: Reading<'a>,
    /// Where each pass of the readers begins.
    pub from: From,
    /// The topic that the readers read.
    pub topic: String,
}

/// Runs producers and readers to their end.
pub fn measure<O: serde::Serialize + Clone + Send + Sync>(
    workload: &'static str,
    common: &Common,
    producing: &Producing,
    tail: &Reading<'_>,
    catch_up: Option<&CatchUp<'_>>,
    options: O,
) -> Result<Report<O>, Error> {
    let cluster = Cluster::open(common)?;
    let catch_up = match catch_up.filter(|catch_up| catch_up.reading.consumers > 0) {
        Some(it) => {
            Some((it, Cluster::open(&Common { topic: it.topic.clone(), ..common.clone() })?))
        }
        None => None,
    };
    workers::run(common, |worker| {
        let mut poll = Poll::new().map_err(|error| Error::io("poll", error))?;
        let (tail, catch_up) = ((tail, &cluster), catch_up.as_ref());
        let mut engines =
            Engines::open(common, producing, tail, catch_up, poll.registry(), worker)?;
        let result = drive::drive(&mut poll, &mut engines, worker);
        Ok(engines.report(workload, options.clone(), result.err()))
    })
}

/// The producer and consumer engines of a run.
struct Engines {
    producer: Producer,
    tail: Option<Consumer>,
    catch_up: Option<Consumer>,
    arrivals: Rc<RefCell<Arrivals>>,
    /// The first poll token of the tail consumers. Lower tokens belong to the producer.
    tail_from: usize,
    /// The first poll token of the catch-up readers.
    catch_up_from: usize,
    /// The time by which the tail consumers must finish. It is set when the producer has finished.
    deadline: Option<Instant>,
    timeout: Duration,
}

impl Engines {
    fn open(
        common: &Common,
        producing: &Producing,
        (tail, cluster): (&Reading<'_>, &Cluster),
        catch_up: Option<&(&CatchUp<'_>, Cluster)>,
        registry: &Registry,
        worker: &Worker<'_>,
    ) -> Result<Engines, Error> {
        let cluster = cluster.share(worker.index, worker.count)?;
        let arrivals = Rc::new(RefCell::new(Arrivals::new(tail.consumers)));
        let registry = || registry.try_clone().map_err(|error| Error::io("poll", error));
        let tail_from = Producer::tokens(&worker.common(common), producing);
        // Open the consumers first, so that they start before the first produced message.
        let mut reading = common.clone();
        (reading.duration, reading.messages) = (None, None);
        let mut tail_consumer = None;
        let mut catch_up_from = tail_from;
        if tail.consumers > 0 {
            let checked = if common.verify { tail.consumers } else { 0 };
            let checks = |_| Checks { checker: Checker::new(true), acks: None };
            let watch = Watch::new((0..checked).map(checks).collect(), Some(Rc::clone(&arrivals)));
            let plan = plan("fetch", tail, From::Latest, tail_from, &cluster, worker);
            let consumer =
                Consumer::open(&reading, tail.options, plan, cluster.clone(), registry()?, watch)?;
            arrivals.borrow_mut().meter.track = worker.track("end-to-end");
            catch_up_from += consumer.connections();
            tail_consumer = Some(consumer);
        }
        let mut catch_up_consumer = None;
        if let Some((CatchUp { reading: readers, from, .. }, older)) = catch_up {
            let older = older.share(worker.index, worker.count)?;
            let plan = plan("catch-up", readers, *from, catch_up_from, &older, worker);
            let (plan, watch) = (Plan { repeat: true, ..plan }, Watch::default());
            let consumer =
                Consumer::open(&reading, readers.options, plan, older, registry()?, watch)?;
            catch_up_consumer = Some(consumer);
        }
        let mut producer = Producer::open(common, producing, Some(cluster), registry()?, worker)?;
        producer.tally.arrivals = Some(Rc::clone(&arrivals));
        Ok(Engines {
            producer,
            tail: tail_consumer,
            catch_up: catch_up_consumer,
            arrivals,
            tail_from,
            catch_up_from,
            deadline: None,
            timeout: common.timeout(),
        })
    }

    fn report<O: serde::Serialize>(
        &mut self,
        workload: &'static str,
        options: O,
        failure: Option<Error>,
    ) -> Report<O> {
        let mut report = self.producer.report(options, failure);
        report.workload = workload;
        report.produce = Some(self.producer.tally.side());
        for consumer in self.tail.iter_mut().chain(&mut self.catch_up) {
            consumer.leave();
            report.unanswered += consumer.tally.unanswered;
            report.retries += consumer.retries;
            report.reconnections += consumer.tally.reconnections;
            report.versions.extend(consumer.tally.versions.iter());
            for (name, count) in &consumer.tally.errors {
                *report.errors.entry(name.clone()).or_default() += count;
            }
        }
        report.catch_up = self.catch_up.as_mut().map(|consumer| consumer.tally.side());
        if let Some(tail) = &mut self.tail {
            report.fetch = Some(tail.tally.side());
            let meter = &mut self.arrivals.borrow_mut().meter;
            meter.end(Instant::now(), 0);
            report.end_to_end_latency = meter.latency();
            report.end_to_end = Some(Side::of(meter));
            tail.conclude(&mut report);
        }
        report
    }

    /// The number of offsets that the tail consumers have yet to read.
    fn unread(&self) -> i64 {
        self.tail.as_ref().map_or(0, Consumer::unread)
    }
}

impl Engine for Engines {
    fn start(&mut self, now: Instant, worker: &Worker<'_>) {
        self.producer.start(now, worker);
        for consumer in self.tail.iter_mut().chain(&mut self.catch_up) {
            consumer.start(now, worker);
        }
    }

    fn ready(&mut self, index: usize, ready: Readiness) -> Result<(), Error> {
        if index < self.tail_from {
            return self.producer.ready(index, ready);
        }
        let (consumer, from) = match index < self.catch_up_from {
            true => (&mut self.tail, self.tail_from),
            false => (&mut self.catch_up, self.catch_up_from),
        };
        match consumer {
            Some(consumer) => consumer.ready(index - from, ready),
            None => Ok(()),
        }
    }

    fn tick(&mut self, now: Instant) -> Result<Option<Instant>, Error> {
        let next = self.producer.tick(now)?;
        for consumer in self.tail.iter_mut().chain(&mut self.catch_up) {
            consumer.tick(now)?;
        }
        let meter = &mut self.arrivals.borrow_mut().meter;
        if !meter.is_measuring() && self.producer.tally.meter.is_measuring() {
            meter.begin(now);
        }
        meter.tick(now, 0);
        match self.deadline {
            None if self.producer.is_finished() => {
                self.deadline = Some(now + self.timeout);
                if let Some(tail) = &mut self.tail {
                    tail.end_at(&self.producer.tally.ends);
                }
            }
            Some(deadline) if now > deadline && self.unread() > 0 => {
                return Err(Error::Broker(format!(
                    "{} acknowledged messages were not read within {} s",
                    self.unread(),
                    self.timeout.as_secs_f64()
                )));
            }
            _ => {}
        }
        Ok(next)
    }

    fn is_finished(&self) -> bool {
        self.deadline.is_some() && self.tail.as_ref().is_none_or(Consumer::is_at_end)
    }

    fn stop(&mut self) {
        self.producer.stop();
    }
}

fn plan(
    name: &'static str,
    reading: &Reading<'_>,
    from: From,
    first_token: usize,
    cluster: &Cluster,
    worker: &Worker<'_>,
) -> Plan {
    let connections = reading.connections.map(|all| all.div_ceil(worker.count));
    Plan {
        name,
        consumers: reading.consumers,
        connections: connections.unwrap_or_else(|| cluster.by_leader().len()),
        from,
        to_end: false,
        repeat: false,
        exclusive: true,
        fresh: true,
        first_token,
    }
}
