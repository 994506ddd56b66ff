//! The listeners: where the broker accepts connections, and which address it tells the clients of
//! each. They come from `--listen`, or from Kafka's `listeners` and the settings around it.
//!
//! Invariant: Ringlog never serves a listener without the protection that the operator has asked
//! for.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ringlog_wire::Address;
use ringlog_wire::security::SecurityProtocol;

use crate::cluster::ControllerConfig;
use crate::default_listener::{self, ClusterPlace};
use crate::error::{InvalidValue, invalid};
use crate::origin::{ConfigOrigin, ConfigReport, GivenValue, SourcePriority};
use crate::sources::{ConfigInputs, HostNetwork, look_up, overrides};

/// The most listeners of a broker. Each takes a file descriptor on every shard.
const LISTENERS_MAX: usize = 64;
/// The longest host name that DNS allows, in bytes.
const HOST_BYTES_MAX: usize = 255;
const PLAINTEXT: &str = "PLAINTEXT";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const INTER_BROKER: &str = "inter.broker.listener.name";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const CONTROLLER_NAMES: &str = "controller.listener.names";
const ADVERTISED: &str = "advertised.listeners";

/// The position of a listener among those of the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerId(pub u8);

const _: () = assert!(LISTENERS_MAX <= u8::MAX as usize);

/// A port on which the broker serves clients and other brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Its name, in capitals. A client of this listener is told the addresses that the other
    /// brokers advertise under the same name.
    pub name: String,
    /// How its connections are protected.
    pub protocol: SecurityProtocol,
    /// The address that the broker binds.
    pub address: SocketAddr,
    /// The address that the clients of this listener are told.
    pub advertised: Address,
}

/// One item of `listeners` or `advertised.listeners`.
struct ListenerEntry {
    name: String,
    /// An empty host stands for all addresses of the machine.
    address: Address,
    /// False for the plain `HOST:PORT` of `--listen`.
    is_named: bool,
}

/// A list of listeners with the place where it was given.
struct ListenerEntries {
    items: Vec<ListenerEntry>,
    origin: ConfigOrigin,
}

/// Returns the broker's listeners, and the name of the one through which brokers reach each other.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    place: &ClusterPlace,
    report: &mut ConfigReport,
) -> (Vec<Listener>, String) {
    let controllers = controller_names(sources);
    let (mut bound, mut advertised) = choose(sources, place, report);
    check_protocols(sources, bound.as_ref(), report);
    for entries in bound.iter_mut().chain(&mut advertised) {
        entries.items.retain(|entry| !controllers.contains(&entry.name));
    }
    let Some(bound) = bound else { return (Vec::new(), PLAINTEXT.into()) };
    if bound.items.is_empty() {
        report.problem(&bound.origin, format!("all of these listeners are in {CONTROLLER_NAMES}"));
    }
    if let Some(advertised) = &advertised {
        for entry in advertised.items.iter().filter(|entry| bound.find(&entry.name).is_none()) {
            let why = format!("{} is not among the listeners ({})", entry.name, bound.names());
            report.problem(&advertised.origin, why);
        }
    }
    let overrides = AdvertisedOverrides::new(sources, &bound, advertised.as_ref(), report);
    let mut listeners = Vec::<Listener>::new();
    for entry in &bound.items {
        let advertised = overrides.advertised(entry, &bound, advertised.as_ref(), report);
        let address = bind_address(&entry.address, &sources.network);
        let Some(address) = report.check(&bound.origin, address) else { continue };
        if let Some(other) = listeners.iter().find(|other| overlap(other.address, address)) {
            let why = format!("{} and {} have the same port", other.name, entry.name);
            report.problem(&bound.origin, why);
        }
        let protocol = protocol_of(sources, &entry.name);
        listeners.push(Listener { name: entry.name.clone(), protocol, address, advertised });
    }
    (listeners, inter_broker_name(sources, &bound, report))
}

/// Picks the list of addresses to bind and the list of addresses to advertise. A list is `None` if
/// it is malformed, and the second also if it is not given.
fn choose(
    sources: &ConfigInputs,
    place: &ClusterPlace,
    report: &mut ConfigReport,
) -> (Option<ListenerEntries>, Option<ListenerEntries>) {
    let name = named_for_brokers(sources).unwrap_or(PLAINTEXT.into());
    let setting = sources.setting("listeners");
    let mut advertised = sources.setting(ADVERTISED);
    // Without `listeners`, Kafka's container image listens on the ports that are advertised.
    let implied = advertised.clone().filter(|it| it.origin.level == SourcePriority::KafkaVariable);
    let option = sources.option("--listen", sources.flags.listen.as_ref());
    let option = option.filter(|it| overrides(it, setting.as_ref().or(implied.as_ref()), report));
    let bound = match (option, setting, implied) {
        (Some(option), replaced, implied) => {
            let is_plain = !option.value.contains("://");
            if let Some(replaced) = replaced.as_ref().or(implied.as_ref())
                && is_plain
                && protocol_of(sources, &name) == SecurityProtocol::Plaintext
                && has_protected(sources, replaced)
            {
                let why = format!(
                    "this would replace the protected listeners of {} by one without protection. \
                     Write NAME://HOST:PORT",
                    replaced.origin
                );
                report.problem(&option.origin, why);
            }
            let is_outdated = |it: &mut GivenValue| it.origin.level < option.origin.level;
            if is_plain
                && replaced.is_some()
                && let Some(outdated) = advertised.take_if(is_outdated)
            {
                let why = format!("has no effect, since {} replaces the listeners", option.origin);
                report.warn(outdated.origin, why);
            }
            ListenerEntries::parse(option, Some(&name), report)
        }
        (None, Some(setting), _) => ListenerEntries::parse(setting, None, report),
        (None, None, Some(implied)) => {
            let mut entries = ListenerEntries::parse(implied, None, &mut ConfigReport::default());
            for it in entries.iter_mut().flat_map(|it| &mut it.items) {
                it.address.host.clear();
            }
            entries
        }
        (None, None, None) => {
            let host = default_listener::of_broker(sources, place, advertised.is_some());
            let origin = ConfigOrigin::new("the default listener", SourcePriority::Default);
            let given = |host| GivenValue {
                value: Address { host, port: 9092 }.to_string(),
                origin: origin.clone(),
            };
            let bound = ListenerEntries::parse(given(host.bound), Some(&name), report);
            if let (None, Some(host)) = (&advertised, host.advertised) {
                return (bound, ListenerEntries::parse(given(host), Some(&name), report));
            }
            bound
        }
    };
    (bound, advertised.and_then(|given| ListenerEntries::parse(given, None, report)))
}

impl ListenerEntries {
    /// Reads `NAME://HOST:PORT,…`. With a `default_name`, an item may be a plain `HOST:PORT`.
    fn parse(
        given: GivenValue,
        default_name: Option<&str>,
        report: &mut ConfigReport,
    ) -> Option<ListenerEntries> {
        let problems_before = report.problems.len();
        let mut items = Vec::<ListenerEntry>::new();
        for text in given.items() {
            match ListenerEntry::parse(text, default_name) {
                None => {
                    let form = if default_name.is_some() { "HOST:PORT or " } else { "" };
                    let why = format!("expected {form}NAME://HOST:PORT, found {text:?}");
                    report.problem(&given.origin, why);
                }
                Some(entry) if items.iter().any(|other| other.name == entry.name) => {
                    let why = format!("two listeners have the name {}", entry.name);
                    report.problem(&given.origin, why);
                }
                Some(entry) => items.push(entry),
            }
        }
        let count = given.items().count();
        if !(1..=LISTENERS_MAX).contains(&count) {
            let why = format!("expected 1 to {LISTENERS_MAX} listeners, found {count}");
            report.problem(&given.origin, why);
        }
        (report.problems.len() == problems_before)
            .then_some(ListenerEntries { items, origin: given.origin })
    }

    fn find(&self, name: &str) -> Option<&ListenerEntry> {
        self.items.iter().find(|entry| entry.name == name)
    }

    fn names(&self) -> String {
        self.items.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}

impl ListenerEntry {
    fn parse(text: &str, default_name: Option<&str>) -> Option<ListenerEntry> {
        let named = text.split_once("://");
        let (name, address) = named.or(default_name.map(|name| (name, text)))?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        let is_name = (1..=HOST_BYTES_MAX).contains(&name.len()) && name.chars().all(is_name_part);
        let address = Address { host: host.to_string(), port: port.parse().ok()? };
        let entry = ListenerEntry { name: name.to_uppercase(), address, is_named: named.is_some() };
        (is_name && (host.is_empty() || is_host(host))).then_some(entry)
    }
}

fn is_name_part(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_-.".contains(character)
}

/// Whether `text` has the form of a host name or of an IP address.
fn is_host(text: &str) -> bool {
    let without_zone = text.split('%').next().unwrap_or(text);
    (1..=HOST_BYTES_MAX).contains(&text.len())
        && (text.chars().all(is_name_part) || without_zone.parse::<Ipv6Addr>().is_ok())
}

/// Whether `host` is `0.0.0.0` or `::`.
fn is_wildcard(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

fn bind_address(address: &Address, network: &HostNetwork) -> Result<SocketAddr, InvalidValue> {
    match (address.host.as_str(), network.has_ipv6) {
        // Java binds 0.0.0.0 to both kinds of address.
        ("" | "0.0.0.0", true) => Ok((Ipv6Addr::UNSPECIFIED, address.port).into()),
        ("", false) => Ok((Ipv4Addr::UNSPECIFIED, address.port).into()),
        (host, _) => look_up((host, address.port))
            .map_err(|why| invalid!("the host {host} cannot be looked up: {why}")),
    }
}

/// Whether two listeners would accept the same connections.
pub(crate) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let shares_ip =
        one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() != 0 && one.port() == other.port() && shares_ip
}

/// `--advertised-host` and `--advertised-port`, unless `advertised.listeners` is stronger.
struct AdvertisedOverrides<'a> {
    host: Option<GivenValue>,
    port: Option<u16>,
    network: &'a HostNetwork,
}

impl<'a> AdvertisedOverrides<'a> {
    fn new(
        sources: &'a ConfigInputs,
        bound: &ListenerEntries,
        advertised: Option<&ListenerEntries>,
        report: &mut ConfigReport,
    ) -> AdvertisedOverrides<'a> {
        let flags = &sources.flags;
        let setting = advertised.and(sources.setting(ADVERTISED));
        let mut wins = |option: &GivenValue| overrides(option, setting.as_ref(), report);
        let host = sources.option("--advertised-host", flags.advertised_host.as_ref());
        let host = host.filter(&mut wins);
        let port = sources.option("--advertised-port", flags.advertised_port).filter(&mut wins);
        if let Some(host) = host.as_ref().filter(|host| !is_host(&host.value)) {
            let why = format!(
                "expected a host name or an IP address, found {:?}. Give a port with \
                 --advertised-port",
                host.value
            );
            report.problem(&host.origin, why);
        }
        if let Some(port) = port.as_ref().filter(|_| bound.items.len() > 1) {
            let why = format!("there are several listeners. Give their ports in {ADVERTISED}");
            report.problem(&port.origin, why);
        }
        AdvertisedOverrides {
            host,
            port: port.and(flags.advertised_port),
            network: &sources.network,
        }
    }

    /// The address that the clients of the listener `entry` are told.
    fn advertised(
        &self,
        entry: &ListenerEntry,
        bound: &ListenerEntries,
        advertised: Option<&ListenerEntries>,
        report: &mut ConfigReport,
    ) -> Address {
        let listed = advertised.and_then(|list| Some((list.find(&entry.name)?, &list.origin)));
        let (ListenerEntry { address, .. }, origin) = listed.unwrap_or((entry, &bound.origin));
        // Kafka starts with a listener that `advertised.listeners` leaves out, whatever its host.
        let is_left_out = advertised.is_some() && listed.is_none();
        let (host, origin) = match &self.host {
            Some(host) => (&host.value, &host.origin),
            None if address.host.is_empty() || is_left_out && is_wildcard(&address.host) => {
                (&self.network.host_name, origin)
            }
            None => (&address.host, origin),
        };
        if is_wildcard(host) {
            let why = format!(
                "{host} stands for every address of this machine, so clients cannot connect to \
                 it. Give the name by which they reach the broker with --advertised-host or in \
                 {ADVERTISED}"
            );
            report.problem(origin, why);
        }
        Address { host: host.clone(), port: self.port.unwrap_or(address.port) }
    }
}

/// Warns of listeners that other machines are told about, or will need, and cannot reach. A tunnel
/// or a proxy can make such a listener work, so it does not stop the start. `others` are the
/// addresses of the other controllers.
pub(crate) fn warn_of_loopback(
    sources: &ConfigInputs,
    listeners: &[Listener],
    inter_broker: &str,
    others: &[Address],
    report: &mut ConfigReport,
) {
    for Listener { name, address, advertised, .. } in listeners {
        if !address.ip().is_loopback() {
            continue;
        }
        let is_needed =
            name == inter_broker && default_listener::has_remote(&sources.network, others);
        let is_promised = !sources.network.is_loopback(&advertised.host);
        if is_needed || is_promised {
            let why = format!(
                "other machines cannot reach the listener {name}, because it is bound to {}. To \
                 let them, listen on all addresses, as in {name}://:{}, and name this machine with \
                 --advertised-host",
                address.ip(),
                address.port()
            );
            report.warn(sources.origins.of("--listen"), why);
        }
    }
}

fn inter_broker_name(
    sources: &ConfigInputs,
    bound: &ListenerEntries,
    report: &mut ConfigReport,
) -> String {
    let Some(given) = inter_broker_setting(sources) else {
        if let [only] = &bound.items[..] {
            return only.name.clone();
        }
        if bound.items.len() > 1 && bound.find(PLAINTEXT).is_none() {
            let why = format!("set {INTER_BROKER} to one of these listeners ({})", bound.names());
            report.problem(&bound.origin, why);
        }
        return PLAINTEXT.into();
    };
    let name = given.value.to_uppercase();
    if bound.find(&name).is_none() {
        let why = format!("{name} is not among the broker's listeners ({})", bound.names());
        report.problem(given.origin, why);
    } else if let Some(wanted) = sources.setting(INTER_BROKER_PROTOCOL)
        && SecurityProtocol::named(&wanted.value) != Some(protocol_of(sources, &name))
    {
        let why = format!("the inter-broker listener {name} uses {}", protocol_of(sources, &name));
        report.problem(wanted.origin, why);
    }
    name
}

/// The controller with its listener, but without its quorum and its TLS. `listed` is this node's
/// address among the voters, and `others` are those of the other controllers.
pub(crate) fn of_controller(
    sources: &ConfigInputs,
    listed: Option<&Address>,
    others: &[Address],
    report: &mut ConfigReport,
) -> Option<ControllerConfig> {
    let name = controller_name(sources);
    let find = |setting: &str| {
        let given = sources.setting(setting)?;
        let entry = given
            .items()
            .filter_map(|it| ListenerEntry::parse(it, None))
            .find(|it| it.name == name)?;
        Some((entry.address, given.origin))
    };
    let option = sources.option("--controller-listen", sources.flags.controller_listen.as_ref());
    let option = option.and_then(|it| ListenerEntries::parse(it, Some(&name), report));
    let option = option.map(|mut it| (it.items.remove(0).address, it.origin));
    let of_voters = || {
        let own = listed?;
        let host = default_listener::of_voter(&sources.network, own, others).bound;
        Some((Address { host, port: own.port }, sources.origins.of("--voters")))
    };
    let Some((bound, origin)) = option.or_else(|| find("listeners")).or_else(of_voters) else {
        let why =
            format!("a controller needs a listener. Give this flag, or add {name} to listeners");
        report.problem("--controller-listen", why);
        return None;
    };
    let advertised = find(ADVERTISED).map(|(address, _)| address).or(listed.cloned());
    let mut advertised = advertised.unwrap_or(bound.clone());
    if advertised.host.is_empty() || is_wildcard(&advertised.host) {
        advertised.host =
            sources.flags.advertised_host.clone().unwrap_or(sources.network.host_name.clone());
    }
    let address = report.check(&origin, bind_address(&bound, &sources.network))?;
    if bound.host == advertised.host
        && default_listener::is_loopback_only_here(&sources.network, &bound.host, others)
    {
        let why = format!(
            "on this machine, {} stands for {}, which the other controllers cannot reach. Listen \
             on all addresses, as in {name}://:{}, or correct the name in /etc/hosts",
            bound.host,
            address.ip(),
            bound.port
        );
        report.problem(origin, why);
    }
    Some(ControllerConfig::new(name, Some(address), advertised))
}

/// Checks the protocol map of a node without a broker.
pub(crate) fn check_controller_protocol(sources: &ConfigInputs, report: &mut ConfigReport) {
    check_protocols(sources, None, report);
}

fn controller_names(sources: &ConfigInputs) -> Vec<String> {
    let given = sources.setting(CONTROLLER_NAMES);
    given.iter().flat_map(GivenValue::items).map(str::to_uppercase).collect()
}

/// Checks the protocol map, and refuses each of the broker's listeners that has no protocol.
fn check_protocols(
    sources: &ConfigInputs,
    bound: Option<&ListenerEntries>,
    report: &mut ConfigReport,
) {
    let protocols = protocol_map(sources, report);
    let controllers = controller_names(sources);
    let Some(ListenerEntries { items, origin }) = bound else { return };
    for ListenerEntry { name, .. } in items.iter().filter(|entry| entry.is_named) {
        if !protocols.contains_key(name) && !controllers.contains(name) {
            let why = format!(
                "the listener {name} has no security protocol. Add {name}:{PLAINTEXT} to \
                 {PROTOCOL_MAP}"
            );
            report.problem(origin, why);
        }
    }
}

/// Refuses a controller listener without a protocol if another listener is protected. It would be
/// PLAINTEXT, and whoever reaches a controller can change every password.
pub(crate) fn check_controller_is_mapped(
    sources: &ConfigInputs,
    own: &[Listener],
    report: &mut ConfigReport,
) {
    let name = controller_name(sources);
    let map = sources.setting(PROTOCOL_MAP);
    let protects = |item: &str| !item.to_uppercase().ends_with(":PLAINTEXT");
    let is_any_protected = map.iter().flat_map(GivenValue::items).any(protects)
        || own.iter().any(|listener| listener.protocol != SecurityProtocol::Plaintext);
    if is_any_protected && !protocol_map(sources, &mut ConfigReport::default()).contains_key(&name)
    {
        let origin = sources.setting(CONTROLLER_NAMES).or(map).map(|given| given.origin.origin);
        let why = format!("the listener {name} has no security protocol. Add it to {PROTOCOL_MAP}");
        report.problem(origin.unwrap_or(PROTOCOL_MAP.into()), why);
    }
}

/// Whether a list of listeners has one for clients with TLS or SASL.
fn has_protected(sources: &ConfigInputs, listeners: &GivenValue) -> bool {
    let entries = listeners.items().filter_map(|text| ListenerEntry::parse(text, None));
    let mut of_clients = entries.filter(|it| !controller_names(sources).contains(&it.name));
    of_clients.any(|it| protocol_of(sources, &it.name) != SecurityProtocol::Plaintext)
}

/// The names that a listener of this cluster may have, in capitals. Nodes that share a file have
/// settings for each other's listeners.
pub(crate) fn all_names(sources: &ConfigInputs) -> Vec<String> {
    let mut names: Vec<_> =
        protocol_map(sources, &mut ConfigReport::default()).into_keys().collect();
    names.push(controller_name(sources));
    names.extend(named_for_brokers(sources));
    names.sort();
    names.dedup();
    names
}

/// The inter-broker listener's name, if a setting gives it.
fn named_for_brokers(sources: &ConfigInputs) -> Option<String> {
    inter_broker_setting(sources).map(|given| given.value.to_uppercase())
}

/// As in Kafka, the name of a protocol stands for the listener of that name.
fn inter_broker_setting(sources: &ConfigInputs) -> Option<GivenValue> {
    sources.setting(INTER_BROKER).or_else(|| sources.setting(INTER_BROKER_PROTOCOL))
}

/// The security protocol of the listener `name`, given in capitals.
pub(crate) fn protocol_of(sources: &ConfigInputs, name: &str) -> SecurityProtocol {
    protocol_map(sources, &mut ConfigReport::default()).get(name).copied().unwrap_or_default()
}

/// The security protocol of the controller listener. It also holds for a broker's connections to
/// the controllers.
pub(crate) fn controller_protocol(sources: &ConfigInputs) -> SecurityProtocol {
    protocol_of(sources, &controller_name(sources))
}

/// The name of the controller listener.
pub(crate) fn controller_name(sources: &ConfigInputs) -> String {
    controller_names(sources).into_iter().next().unwrap_or("CONTROLLER".into())
}

/// The security protocol of each listener name. The name of a protocol stands for that protocol
/// unless the map says otherwise.
fn protocol_map(
    sources: &ConfigInputs,
    report: &mut ConfigReport,
) -> BTreeMap<String, SecurityProtocol> {
    let mut protocols = BTreeMap::from(SecurityProtocol::ALL.map(|it| (it.name().into(), it)));
    let Some(given) = sources.setting(PROTOCOL_MAP) else { return protocols };
    for item in given.items() {
        let pair = item.split_once(':').and_then(|(name, protocol)| {
            Some((name.trim().to_uppercase(), SecurityProtocol::named(protocol.trim())?))
        });
        if pair.is_none() {
            let protocols = SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ");
            let why = format!("expected NAME:PROTOCOL with one of {protocols}, found {item:?}");
            report.problem(&given.origin, why);
        }
        protocols.extend(pair);
    }
    protocols
}

/// Whether `address` is that of this node's own controller listener, as far as the configuration
/// shows: it has that listener's port, and a host by which this machine is known.
pub(crate) fn is_own_controller(sources: &ConfigInputs, address: &Address) -> bool {
    let lists = ["listeners", ADVERTISED].map(|name| sources.setting(name));
    let items = lists.iter().flatten().flat_map(GivenValue::items);
    let entries: Vec<_> = items.filter_map(|text| ListenerEntry::parse(text, None)).collect();
    let controllers = controller_names(sources);
    let has_port =
        |it: &ListenerEntry| controllers.contains(&it.name) && it.address.port == address.port;
    let full_name = sources.network.host_name.as_str();
    let names = ["localhost", full_name, full_name.split('.').next().unwrap_or(full_name)];
    let mut hosts = entries.iter().map(|entry| entry.address.host.as_str()).chain(names);
    let is_local = |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
    let is_own_host = hosts.any(|host| host.eq_ignore_ascii_case(&address.host))
        || address.host.parse().is_ok_and(is_local);
    is_own_host && entries.iter().any(has_port)
}
