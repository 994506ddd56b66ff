//! The handle of a cluster: connections to its brokers, who leads which partition, and retries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_client_core::{Backoff, BrokerAddresses, Leader, Leaders, Retries};
pub use ringlog_shard::blocking::{now, sleep, wall_ms};
use ringlog_shard::threads;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::metadata::{self, MetadataResponse, MetadataResponseTopic};
use ringlog_wire::message::Message;

use crate::client::{BootstrapServers, BrokerClient, ConnectionState, address};
use crate::error::{Advice, Error, ErrorKind, Result, check, check_topic, only};
use crate::gaps::{GapKind, Gaps, NO_CONTROLLER};
use crate::requests;

/// The pauses before an operation is tried again. They are the defaults of Kafka's clients.
pub(crate) const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(100), longest: Duration::from_secs(1) };
/// Older versions of Metadata cannot forbid the creation of the topics that they name.
const METADATA: Api = Api { min: 4, ..metadata::API };

/// How long [`Admin::ask_each`] waits for a broker at most. A report about all brokers should not
/// take much longer because one is frozen.
const EACH_TIMEOUT: Duration = Duration::from_secs(5);

/// A topic's name and a partition's index.
pub(crate) type PartitionKey = (String, i32);

/// The handle of a cluster. It keeps one connection to each broker that it has needed, and opens
/// it again after a failure.
#[derive(Debug)]
pub struct Admin {
    pub(crate) bootstrap: BootstrapServers,
    /// The open connections, by address.
    clients: BTreeMap<String, BrokerClient>,
    /// The address that gets the requests which any broker can answer.
    default_address: String,
    /// The advertised ones are those of the running brokers, as of the last Metadata response.
    pub(crate) addresses: BrokerAddresses<String>,
    leaders: Leaders,
    /// What the answers lack that the handle has given since this was last cleared.
    pub gaps: Gaps,
}

/// Where a request goes.
#[derive(Clone, Copy)]
enum RequestTarget {
    Any,
    Broker(i32),
}

/// The name of a topic in a Metadata response.
pub(crate) fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// The answer of a broker, or an empty one if it is silent. The handle has then noted that.
pub(crate) fn or_empty<T: Default>(answer: Result<T>) -> Result<T> {
    match answer {
        Err(error) if error.kind == ErrorKind::CannotConnect => Ok(T::default()),
        answer => answer,
    }
}

/// Groups values under their topics. Values of the same topic must follow each other.
pub(crate) fn by_topic<'a, T>(
    values: impl IntoIterator<Item = (&'a String, T)>,
) -> impl Iterator<Item = (String, Vec<T>)> {
    let mut topics: Vec<(String, Vec<T>)> = Vec::new();
    for (topic, value) in values {
        match topics.last_mut() {
            Some((last, values)) if last == topic => values.push(value),
            _ => topics.push((topic.clone(), vec![value])),
        }
    }
    topics.into_iter()
}

impl Admin {
    /// Connects to the first broker of `bootstrap` that answers, and logs in.
    ///
    /// # Errors
    /// As for [`BrokerClient::connect`].
    pub fn connect(bootstrap: &BootstrapServers) -> Result<Admin> {
        let client = BrokerClient::connect(bootstrap)?;
        let default_address = client.address().to_string();
        let mut addresses =
            BrokerAddresses::new(bootstrap.each_address().map(Into::into).collect());
        addresses.answered(default_address.clone());
        Ok(Admin {
            bootstrap: bootstrap.clone(),
            clients: BTreeMap::from([(default_address.clone(), client)]),
            default_address,
            addresses,
            leaders: Leaders::default(),
            gaps: Gaps::default(),
        })
    }

    /// The `HOST:PORT` of a broker that an earlier operation has learned of.
    pub fn broker_address(&self, id: i32) -> Option<&str> {
        self.addresses.advertised().get(&id).map(String::as_str)
    }

    /// The ids of the brokers that an earlier operation has learned of.
    pub(crate) fn broker_ids(&self) -> Vec<i32> {
        self.addresses.advertised().keys().copied().collect()
    }

    /// For how long an operation is tried again.
    pub(crate) fn timeout(&self) -> Duration {
        self.bootstrap.timeout
    }

    /// How long a broker may take over a request, in milliseconds. The connection waits twice as
    /// long, so that the broker's explanation of a timeout arrives.
    pub(crate) fn broker_timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis() / 2).unwrap_or(i32::MAX)
    }

    /// Sends a request that any broker can answer.
    ///
    /// # Errors
    /// No broker answers, or it lacks the API.
    pub fn call<Q: Message, R: Message>(&mut self, api: &Api, request: &Q) -> Result<R> {
        self.with_any(|client| client.call(api, request))
    }

    /// Sends a request to the broker with this id, which [`Admin::running_brokers`] has named.
    ///
    /// # Errors
    /// The broker does not answer, or lacks the API.
    pub fn call_at<Q: Message, R: Message>(
        &mut self,
        id: i32,
        api: &Api,
        request: &Q,
    ) -> Result<R> {
        self.with_broker(id, |client| client.call(api, request))
    }

    /// Runs `action` on a connection to any broker. A broker that does not answer is replaced with
    /// another one, which need not be among the bootstrap addresses.
    ///
    /// # Errors
    /// No broker answers, or `action` fails.
    pub fn with_any<T>(&mut self, action: impl FnMut(&mut BrokerClient) -> Result<T>) -> Result<T> {
        self.with_client(RequestTarget::Any, action)
    }

    /// Runs `action` on the connection to the broker with this id.
    pub(crate) fn with_broker<T>(
        &mut self,
        id: i32,
        action: impl FnMut(&mut BrokerClient) -> Result<T>,
    ) -> Result<T> {
        let result = self.with_client(RequestTarget::Broker(id), action);
        if result.as_ref().is_err_and(|error| error.kind == ErrorKind::CannotConnect) {
            self.note_silent(id);
        }
        result
    }

    pub(crate) fn note_silent(&mut self, id: i32) {
        self.gaps.note(GapKind::Broker(id), format!("Broker {id} has not answered."));
    }

    /// Sends a request to all running brokers at the same time. The results are by ascending id.
    pub(crate) fn ask_each<Q: Message + Sync, R: Message + Send>(
        &mut self,
        api: &Api,
        request: &Q,
    ) -> Result<BTreeMap<i32, Result<R>>> {
        self.metadata(Some(&[]))?;
        let bootstrap = self.bootstrap.clone().with_timeout(self.timeout().min(EACH_TIMEOUT));
        let brokers = Vec::from_iter(self.addresses.advertised().clone());
        let results = threads::map(brokers.len(), brokers, |(id, address)| {
            let client = BrokerClient::connect_to(bootstrap.at(address));
            (id, client.and_then(|mut client| client.call(api, request)))
        });
        Ok(results.into_iter().collect())
    }

    fn with_client<T>(
        &mut self,
        target: RequestTarget,
        mut action: impl FnMut(&mut BrokerClient) -> Result<T>,
    ) -> Result<T> {
        let mut value = None;
        self.run_at(target, &mut |client| {
            value = Some(action(client)?);
            Ok(())
        })?;
        Ok(value.expect("the action has succeeded"))
    }

    /// Runs `action` on the open connection to `target`. If there is none, or if the broker has
    /// closed it, `action` runs on a new one. This is not generic, so all requests share its code.
    fn run_at(
        &mut self,
        target: RequestTarget,
        action: &mut dyn FnMut(&mut BrokerClient) -> Result<()>,
    ) -> Result<()> {
        let address = match target {
            RequestTarget::Any => &self.default_address,
            RequestTarget::Broker(id) => self.addresses.advertised().get(&id).ok_or_else(|| {
                Error::new(ErrorKind::Unavailable, format!("broker {id} is not running"))
            })?,
        };
        let mut run = |mut client: BrokerClient| (action(&mut client), client);
        let (result, client) = match self.clients.remove(address).map(&mut run) {
            Some((result, client)) if client.state != ConnectionState::Closed => (result, client),
            _ => run(match target {
                RequestTarget::Any => self.connect_to_default()?,
                RequestTarget::Broker(id) => self.connect_to(id, address)?,
            }),
        };
        if client.state == ConnectionState::Usable {
            self.clients.insert(client.address().into(), client);
        }
        result
    }

    /// Connects to the first known address that answers. The previous one is tried last.
    fn connect_to_default(&mut self) -> Result<BrokerClient> {
        self.addresses.failed();
        let all = self.addresses.candidates().join(",");
        let client = BrokerClient::connect(&self.bootstrap.at(all))?;
        self.default_address = client.address().into();
        self.addresses.answered(self.default_address.clone());
        Ok(client)
    }

    fn connect_to(&self, id: i32, address: &str) -> Result<BrokerClient> {
        BrokerClient::connect_to(self.bootstrap.at(address.to_string()))
            .map_err(|error| error.about(format_args!("broker {id}, at its advertised address")))
    }

    /// Runs `attempt` again while it fails for a reason that may pass, until the timeout.
    pub(crate) fn retrying<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Admin) -> Result<T>,
    ) -> Result<T> {
        let deadline = now() + self.timeout();
        let mut retries = Retries::new(BACKOFF, deadline);
        loop {
            let result = attempt(self);
            // A broker that has never answered probably wants a login, which no wait changes.
            let may_wait = !self.addresses.advertised().is_empty() && now() < deadline;
            match result {
                Err(error) if error.is_transient() && may_wait => {
                    sleep(retries.failed().min(deadline - now()));
                }
                done => return done,
            }
        }
    }

    /// Like [`Admin::retrying`], for a list to which all brokers contribute. `attempt` leaves out
    /// those that do not answer. If one is still silent at the timeout, the last list is returned,
    /// with a gap of this `kind` and `text`.
    pub(crate) fn gathering<T>(
        &mut self,
        (kind, text): (GapKind, &str),
        mut attempt: impl FnMut(&mut Admin) -> Result<T>,
    ) -> Result<T> {
        let earlier = std::mem::take(&mut self.gaps);
        let mut partial = None;
        let complete = self.retrying(|admin| {
            // A broker that was silent may have been replaced since.
            admin.gaps = Gaps::default();
            partial = None;
            let list = attempt(admin)?;
            if !admin.gaps.has_silent_broker() {
                return Ok(list);
            }
            admin.gaps.note(kind, text);
            partial = Some(list);
            Err(Error::new(ErrorKind::Unavailable, text))
        });
        self.gaps.extend(earlier);
        partial.map_or(complete, Ok)
    }

    /// Notes a gap if the broker's metadata may be out of date. Only a Metadata response tells
    /// that, so this is for answers that need none. A listener of controllers sends none.
    pub fn note_staleness(&mut self) {
        let _ = self.metadata(Some(&[]));
    }

    /// Reads the metadata of the named topics, or of all with `None`, and notes the brokers and the
    /// leaders. Topics and partitions are sorted. Each topic has its own error code.
    pub(crate) fn metadata(
        &mut self,
        names: Option<&[String]>,
    ) -> Result<Vec<MetadataResponseTopic>> {
        self.ask_metadata(names, false)
    }

    /// Reads the metadata of a topic that must exist. With `may_create`, the broker creates the
    /// topic if its settings allow that.
    pub(crate) fn topic_metadata(
        &mut self,
        name: &str,
        may_create: bool,
    ) -> Result<MetadataResponseTopic> {
        let topic = only(self.ask_metadata(Some(&[name.into()]), may_create)?)?;
        check_topic(name, topic.error_code, &None).map(|()| topic)
    }

    fn ask_metadata(
        &mut self,
        names: Option<&[String]>,
        allow_auto_topic_creation: bool,
    ) -> Result<Vec<MetadataResponseTopic>> {
        let mut request = requests::metadata(names.unwrap_or_default(), allow_auto_topic_creation);
        request.topics = names.and(request.topics);
        let mut response: MetadataResponse = self.call(&METADATA, &request)?;
        check(response.error_code, &None)?;
        if response.lacks_controller {
            self.gaps.note(GapKind::Controller, NO_CONTROLLER);
        }
        let brokers = response.brokers.iter();
        self.addresses.replace(brokers.map(|it| (it.node_id, address(&it.host, it.port))));
        // A handle may live long, so it keeps nothing about brokers and topics that it did not ask
        // for. A mirror's source could make up new ones for ever.
        let advertised = self.addresses.advertised().values();
        let addresses = BTreeSet::from_iter(advertised.chain([&self.default_address]));
        self.clients.retain(|address, _| addresses.contains(address));
        if let Some(names) = names {
            let names = BTreeSet::from_iter(names.iter().map(String::as_str));
            response.topics.retain(|topic| names.contains(name_of(topic)));
        } else {
            let names = BTreeSet::from_iter(response.topics.iter().map(name_of));
            self.leaders.retain(|name| names.contains(name));
        }
        response.topics.sort_by(|one, other| one.name.cmp(&other.name));
        for topic in &mut response.topics {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            if topic.error_code.is_none() {
                self.leaders.update(topic);
            } else {
                self.leaders.forget(name_of(topic));
            }
        }
        Ok(response.topics)
    }

    /// Whether the last Metadata response for a topic has described it.
    pub(crate) fn knows_topic(&self, name: &str) -> bool {
        self.leaders.knows(name)
    }

    /// The indexes of a topic's partitions, as of the last Metadata response for it.
    pub(crate) fn known_partitions(&self, topic: &str) -> impl Iterator<Item = i32> {
        (0..).take_while(|index| self.leaders.get(topic, *index).is_some())
    }

    /// The id of a partition's leader, as of the last Metadata response for its topic.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Result<i32> {
        match self.leaders.get(topic, partition) {
            Some(Leader { id: id @ 0.., .. }) => Ok(id),
            Some(_) => {
                let why = format!("{topic}-{partition} has no leader");
                Err(Error::of_code(ErrorCode::LeaderNotAvailable, Some(&why)))
            }
            None => Err(Error::not_found(format!("topic {topic} has no partition {partition}"))
                .with_advice(Advice::Other("`ringlog topic describe` shows its partitions"))),
        }
    }

    /// The `chosen` partitions of a topic, or all if none is chosen. They are sorted.
    ///
    /// # Errors
    /// The topic or one of the chosen partitions does not exist.
    pub(crate) fn partitions(&mut self, topic: &str, chosen: &[i32]) -> Result<Vec<PartitionKey>> {
        let found = self.topic_metadata(topic, false)?.partitions;
        let mut errors = chosen.iter().filter_map(|index| self.leader(topic, *index).err());
        if let Some(error) = errors.find(|error| error.kind == ErrorKind::NotFound) {
            return Err(error);
        }
        let all = found.iter().map(|partition| partition.partition_index);
        let wanted = all.filter(|index| chosen.is_empty() || chosen.contains(index));
        Ok(wanted.map(|index| (topic.to_string(), index)).collect())
    }
}
