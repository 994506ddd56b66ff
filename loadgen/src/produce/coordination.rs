//! A transactional producer's second connection, which goes to its transaction coordinator.

use std::io::IoSlice;
use std::time::Instant;

use mio::Token;
use ringlog_client::Identity;
use ringlog_wire::api;

use super::Producer;
use super::frames::Framing;
use super::transactions::{Answered, ApiVersions, PRODUCE_IMPLICIT, Transactions};
use crate::client::{Connection, Readiness};
use crate::control::{Control, SETTLE_PAUSE};
use crate::error::Error;
use crate::lane::Backoff;
use crate::meter::Intended;

/// The highest EndTxn version that does not give each transaction a new producer epoch.
const END_EXPLICIT_MAX: i16 = api::end_txn::VERSION_OF_EPOCHS_MIN - 1;

/// One producer's transactions, and their coordinator.
#[derive(Debug)]
pub(super) struct Coordination {
    pub(super) transactions: Transactions,
    connection: Option<Connection>,
    output: Vec<u8>,
    written: usize,
    backoff: Backoff,
    /// When the pending request to the coordinator was first sent. Retries do not reset this time.
    asked_at: Option<Instant>,
}

impl Coordination {
    fn lost(&mut self, now: Instant) {
        self.connection = None;
        self.transactions.lost();
        self.output.clear();
        self.written = 0;
        self.backoff.wait(now);
    }
}

/// The transactional id of a connection. All ids of a run have the same length, so that they can be
/// written into prebuilt requests.
pub(super) fn transactional_id(run: u64, index: usize) -> String {
    format!("loadgen-{run:012x}-{index:05}")
}

impl Producer {
    fn coordinator(&self, id: &str) -> Result<Control, Error> {
        let cluster = self.cluster.as_ref().expect("the bare protocol has no transactions");
        cluster.connect_to(&cluster.any()?.find_coordinator(id)?)
    }

    /// Connects to the coordinator and gets the producer's id and epoch. It retries on timeouts,
    /// because a cluster's first transaction has to wait until `__transaction_state` is created.
    fn coordinated(&self, id: &str) -> Result<(Control, Identity), Error> {
        let deadline = Instant::now() + self.common.timeout();
        loop {
            let attempt = self.coordinator(id).and_then(|mut control| {
                let identity = control.init_producer_id(Some(id))?;
                Ok((control, identity))
            });
            match attempt {
                Err(error) if error.is_connection_loss() && Instant::now() < deadline => {
                    std::thread::sleep(SETTLE_PAUSE);
                }
                other => return other,
            }
        }
    }

    /// Makes a connection a transactional producer.
    pub(super) fn enlist(&mut self, index: usize, requests: u64) -> Result<(), Error> {
        let id = transactional_id(self.run.id, index);
        let (control, identity) = self.coordinated(&id)?;
        let Framing::Kafka { version, topic, .. } = &self.setup.framing else {
            return Err(Error::Usage("--bare has no transactions".into()));
        };
        let is_implicit = *version >= PRODUCE_IMPLICIT;
        let end_max = if is_implicit { i16::MAX } else { END_EXPLICIT_MAX };
        let end = control.negotiate(&api::end_txn::API, Some(end_max))?;
        let add_max = api::add_partitions_to_txn::VERSION_OF_CLIENTS_MAX;
        let add = match is_implicit {
            true => add_max,
            false => control.negotiate(&api::add_partitions_to_txn::API, Some(add_max))?,
        };
        self.tally.versions.insert(api::end_txn::API.name, end);
        let flow = &mut self.lanes[index].flow;
        flow.identity = Some(identity);
        flow.transactional_id = Some(id.clone());
        let api_versions = ApiVersions { add, end, is_implicit };
        let transactions = Transactions::new(id, topic.clone(), api_versions, requests);
        self.lanes[index].coordination = Some(Coordination {
            transactions,
            connection: Some(self.attach(control, index)?),
            output: Vec::new(),
            written: 0,
            backoff: Backoff::default(),
            asked_at: None,
        });
        Ok(())
    }

    fn attach(&self, control: Control, index: usize) -> Result<Connection, Error> {
        control.attach(&self.registry, Token(self.common.connections + index))
    }

    /// Whether the transaction lets the next request begin.
    pub(super) fn may_begin(&self, index: usize) -> bool {
        let lane = &self.lanes[index];
        let allows = |coordination: &Coordination| {
            coordination.transactions.allows(lane.flow.next_partitions())
        };
        lane.coordination.as_ref().is_none_or(allows)
    }

    /// Sends the next request to the coordinator, if one is due.
    pub(super) fn coordinate(&mut self, index: usize) {
        let (now, stopping) = (self.tally.now, self.stopping);
        let lane = &mut self.lanes[index];
        let Some(coordination) = &mut lane.coordination else { return };
        let Coordination { transactions, connection, output, written, backoff, asked_at } =
            coordination;
        let Some(connection) = connection else { return };
        if backoff.is_waiting() {
            return;
        }
        transactions.plan_request(lane.flow.is_idle(), stopping, lane.flow.next_partitions());
        let Identity { id, epoch } = lane.flow.identity.unwrap_or(Identity { id: -1, epoch: -1 });
        transactions.ask(id, epoch, output);
        if transactions.is_in_flight() {
            asked_at.get_or_insert(now);
        }
        while *written < output.len() && connection.is_writable() {
            match connection.send(&[IoSlice::new(&output[*written..])]) {
                Ok(bytes) => *written += bytes,
                Err(error) => {
                    self.tally.error("connection lost", || error.to_string());
                    coordination.lost(now);
                    return;
                }
            }
        }
        if *written == output.len() {
            output.clear();
            *written = 0;
        }
    }

    /// The connection to the coordinator can be read or written.
    pub(super) fn coordinator_ready(
        &mut self,
        index: usize,
        ready: Readiness,
    ) -> Result<(), Error> {
        let now = self.tally.now;
        let lane = &mut self.lanes[index];
        let Some(coordination) = &mut lane.coordination else { return Ok(()) };
        let Coordination { transactions, connection: Some(connection), .. } = coordination else {
            return Ok(());
        };
        connection.note(ready);
        let mut answered = None;
        if ready.readable {
            let received = connection.receive(|content| {
                answered = Some(transactions.answer(content)?);
                Ok(())
            });
            match received {
                Ok(()) => {}
                Err(error) if error.is_connection_loss() => {
                    if !self.stopping || transactions.is_open() {
                        self.tally.error("connection lost", || error.to_string());
                    }
                    coordination.lost(now);
                }
                Err(error) => return Err(error),
            }
        }
        match answered {
            Some(Answered::Again(code) | Answered::Moved(code)) => {
                self.tally.error(code.name(), || code.name().to_owned());
                coordination.backoff.wait(now);
                if let Some(Answered::Moved(_)) = answered {
                    coordination.lost(now);
                }
            }
            Some(Answered::Added | Answered::Committed(_)) => {
                let since = coordination.asked_at.take().unwrap_or(now);
                coordination.backoff = Backoff::default();
                if let Some(Answered::Committed(next)) = answered {
                    self.commits.answered(now, &Intended::at(since), 1, 0);
                    if let Some((id, epoch)) = next {
                        lane.flow.begin_epoch(id, epoch);
                    }
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Reconnects to a lost coordinator, and retries a refused request after its backoff.
    pub(super) fn look_at_coordinator(&mut self, index: usize, now: Instant) -> Result<(), Error> {
        let Some(coordination) = &mut self.lanes[index].coordination else { return Ok(()) };
        let late = |since: Instant| now.saturating_duration_since(since) > self.common.timeout();
        if coordination.asked_at.is_some_and(late) {
            let what = "the transaction's coordinator did not answer";
            return Err(self.tally.timed_out(what, self.common.timeout));
        }
        if !coordination.backoff.is_over(now) {
            return Ok(());
        }
        coordination.backoff.stop();
        if coordination.connection.is_none() {
            let id = coordination.transactions.id().to_owned();
            let connected = self.coordinator(&id).and_then(|control| self.attach(control, index));
            let Some(coordination) = &mut self.lanes[index].coordination else { return Ok(()) };
            match connected {
                Ok(connection) => {
                    coordination.connection = Some(connection);
                    self.tally.reconnections += 1;
                }
                Err(error) if error.is_connection_loss() => {
                    self.tally.error("reconnection failed", || error.to_string());
                    coordination.backoff.wait(Instant::now());
                }
                Err(error) => return Err(error),
            }
        }
        self.pump(index)
    }
}
