//! The HTTP port, and who may use its console (`broker/docs/starting/console.md`) and its schema
//! registry.
//!
//! Invariant: away from loopback, or on a broker that has logins or ACLs, the console works without
//! a login only with `--console open`. The registry takes changes without a login only where the
//! console does, or with `--registry open`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ringlog_wire::sasl::Secret;
use ringlog_wire::security::SecurityProtocol;

use crate::error::{InvalidValue, invalid};
use crate::flags::{ConsoleFlag, MetricsFlag, RegistryFlag};
use crate::listeners;
use crate::listeners::{Listener, ListenerId};
use crate::origin::ConfigReport;
use crate::sources::{self, ConfigInputs};
use crate::tls::TlsListeners;
use crate::web;

/// The name under which the HTTP port has TLS settings, as in `listener.name.https.ssl.…`.
pub const HTTPS_LISTENER: &str = "HTTPS";
const HTTPS_PREFIX: &str = "https://";
const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9644);

const NO_BROKER: &str = "This node is only a controller. Open the console of a broker.";
const NO_SASL: &str = "Other machines can reach this port, and no listener has SASL, so nobody \
                       can log in. Add a SASL listener, or let everyone in with --console open \
                       (RINGLOG_CONSOLE=open).";
const SECURED: &str = "This broker has ACLs or asks clients to log in, but the console finds no \
                       listener with SASL. Add one, or let everyone in as User:ANONYMOUS with \
                       --console open (RINGLOG_CONSOLE=open).";
const ONLY_BROKERS: &str = "Only the listener between brokers offers a login, and the console \
                            would open a way to it past a firewall. To accept that, start the \
                            broker with --console login (RINGLOG_CONSOLE=login).";
const ONLY_CERTIFICATES: &str = "The broker's listeners need a client certificate, which the \
                                 console cannot show for a user. Add a SASL listener that needs \
                                 none.";

/// The address of the HTTP server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpListen {
    /// The address.
    pub address: SocketAddr,
    /// Whether the operator set the address. If so, the broker does not start unless it can listen
    /// there. The default address is optional, because another broker may already use it.
    pub is_explicit: bool,
    /// Whether the port has TLS, with the stores of [`HTTPS_LISTENER`].
    pub has_tls: bool,
}

/// Who may use the console, and through which listener it reaches the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleAccess {
    /// Everyone may, as a client that does not log in.
    Open(ListenerId),
    /// Users log in with SASL.
    Login(ListenerId),
    /// Nobody may. The page shows this text, which says what to set.
    Closed(&'static str),
    /// The port has no console.
    Off,
}

/// Who may change the schema registry. Reading needs only what a Kafka listener needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistryAccess {
    /// Clients that do not log in may too.
    Open,
    /// The same, unless a proxy has passed the request on to the loopback port.
    OpenLocally,
    /// Only clients with a login or a certificate may.
    Login,
    /// The port has no registry.
    Off,
}

/// Why a registry that is not off answers every request with 403.
pub const REGISTRY_CLOSED: &str = "The schema registry is closed, because it would be more open \
    than the broker. Bind --http-listen to the address of a listener for clients, as in \
    --http-listen HOST:9644. If that listener has TLS, write https:// before the address.";

/// The Kafka listeners whose logins the schema registry offers, because its clients could reach
/// them too. Without any, the registry is closed.
#[derive(Clone, Debug, Default)]
pub struct RegistryListeners {
    /// For clients that connect to the HTTP port themselves.
    pub direct: Vec<ListenerId>,
    /// For requests through a proxy, which may come from anywhere.
    pub proxied: Vec<ListenerId>,
}

impl RegistryListeners {
    fn new(
        listen: HttpListen,
        listeners: &[Listener],
        inter_broker: &str,
        flag: Option<RegistryFlag>,
    ) -> RegistryListeners {
        let is_secured = |listener: &Listener| listener.protocol != SecurityProtocol::Plaintext;
        let has_security = listeners.iter().any(is_secured);
        let http_ip = listen.address.ip().to_canonical();
        let is_encrypted = listen.has_tls || http_ip.is_loopback();
        // An operator who opens the registry of an open broker has chosen its addresses too.
        let is_opened = flag == Some(RegistryFlag::Open) && !has_security;
        let reachable_from = |ip: IpAddr| {
            let mut found = Vec::new();
            for (id, listener) in (0..).map(ListenerId).zip(listeners) {
                let bound = listener.address.ip().to_canonical();
                let is_reachable = is_opened
                    || ip.is_loopback()
                    || ip == bound
                    || bound.is_unspecified() && (bound.is_ipv6() || ip.is_ipv4());
                // In a secured cluster, often only a firewall guards the listener between brokers.
                let is_private =
                    has_security && listeners.len() > 1 && listener.name == inter_broker;
                if is_reachable && !is_private && (is_encrypted || !listener.protocol.has_tls()) {
                    found.push(id);
                }
            }
            found
        };
        let proxy_ip = if http_ip.is_loopback() { Ipv4Addr::UNSPECIFIED.into() } else { http_ip };
        RegistryListeners { direct: reachable_from(http_ip), proxied: reachable_from(proxy_ip) }
    }
}

/// The settings of the console and the schema registry.
#[derive(Clone, Debug)]
pub struct ConsoleConfig {
    /// Who may use it.
    pub access: ConsoleAccess,
    /// Whether `--console auto` has chosen that, and not the operator.
    pub is_automatic: bool,
    /// The host names, in lower case, under which a browser may open it.
    pub hosts: Vec<String>,
    /// Whether `/metrics` and the probes tell names only after a login.
    pub hides_names: bool,
    /// Who may change the broker's own schema registry.
    pub registry: RegistryAccess,
    /// Whose logins that registry offers.
    pub registry_listeners: RegistryListeners,
    /// The address of an outside schema registry, which may hold a password.
    pub schema_registry: Option<Secret>,
}

/// Whether the operator has asked for TLS on the HTTP port.
pub(crate) fn has_tls(sources: &ConfigInputs) -> bool {
    sources.flags.http_listen.as_ref().is_some_and(|text| text.starts_with(HTTPS_PREFIX))
}

/// Reads `--http-listen` and the console's options. `inter_broker` is the name of the listener
/// through which brokers reach each other.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    listeners: &[Listener],
    inter_broker: &str,
    tls: &TlsListeners,
    has_authorizer: bool,
    report: &mut ConfigReport,
) -> (Option<HttpListen>, ConsoleConfig) {
    let ConfigInputs { flags, origins, .. } = sources;
    let given = flags.http_listen.as_deref().map(|text| text.trim_start_matches(HTTPS_PREFIX));
    let listen =
        report.check(origins.of("--http-listen"), listen(given, has_tls(sources))).flatten();
    if has_tls(sources) && listeners::all_names(sources).iter().any(|it| it == HTTPS_LISTENER) {
        let why =
            format!("with TLS, this port needs the listener name {HTTPS_LISTENER} for itself");
        report.problem(origins.of("--http-listen"), why);
    }
    let mut usable: Vec<_> = (0..).map(ListenerId).zip(listeners).collect();
    if let Some(name) = &flags.console_listener {
        usable.retain(|(_, it)| it.name.eq_ignore_ascii_case(name));
        if usable.is_empty() && !listeners.is_empty() {
            let why = format!("the broker has no listener with the name {name}");
            report.problem(origins.of("--console-listener"), why);
        }
    }
    let needs_certificate = |it: &Listener| {
        tls.of(&it.name).is_some_and(|tls| tls.state().material.requires_certificates())
    };
    usable.retain(|(_, it)| !needs_certificate(it));
    let is_local = listen.is_none_or(|it| it.address.ip().to_canonical().is_loopback());
    let is_secured = has_authorizer
        || listeners.iter().any(|it| it.protocol.has_sasl() || needs_certificate(it));
    let why_not_open = if is_secured { Some(SECURED) } else { (!is_local).then_some(NO_SASL) };
    let flag = flags.console.unwrap_or(ConsoleFlag::Auto);
    let access = match flag {
        ConsoleFlag::Off => Ok(ConsoleAccess::Off),
        _ if listeners.is_empty() => Ok(ConsoleAccess::Closed(NO_BROKER)),
        _ => access(flag, why_not_open, &usable, inter_broker),
    };
    let access = report.check(origins.of("--console"), access).unwrap_or(ConsoleAccess::Off);
    let is_chosen = flag != ConsoleFlag::Auto || flags.console_listener.is_some();
    let is_private = |id| usable.iter().any(|(at, it)| *at == id && it.name == inter_broker);
    let access = match access {
        ConsoleAccess::Login(id) if !is_chosen && listeners.len() > 1 && is_private(id) => {
            ConsoleAccess::Closed(ONLY_BROKERS)
        }
        access => access,
    };
    if matches!(access, ConsoleAccess::Login(_)) && !is_local && !has_tls(sources) {
        let why = "browsers send the console's passwords without encryption. Write https:// before \
                   the address, unless a proxy in front of it has TLS";
        report.warn(origins.of("--http-listen"), why);
    }
    let listed = flags.console_hosts.iter().flat_map(|list| list.split(','));
    let bound = given.and_then(|text| text.rsplit_once(':')).map(|(host, _)| host);
    let advertised = listeners.iter().map(|it| it.advertised.host.as_str());
    let own = [sources.network.host_name.as_str(), "localhost"];
    let hosts = listed.chain(bound).chain(advertised).chain(own);
    let hosts = hosts.map(|it| it.trim().to_lowercase()).filter(|it| !it.is_empty()).collect();
    let is_automatic = flag == ConsoleFlag::Auto;
    let schema_registry = outside_registry(sources, report);
    let registry = match (flags.registry.unwrap_or(RegistryFlag::Auto), access) {
        (RegistryFlag::Auto, ConsoleAccess::Open(_)) if is_automatic => RegistryAccess::OpenLocally,
        (RegistryFlag::Auto, ConsoleAccess::Open(_)) | (RegistryFlag::Open, _) => {
            RegistryAccess::Open
        }
        (RegistryFlag::Auto | RegistryFlag::Login, _) => RegistryAccess::Login,
        (RegistryFlag::Off, _) => RegistryAccess::Off,
    };
    let registry_listeners = listen
        .map(|listen| RegistryListeners::new(listen, listeners, inter_broker, flags.registry))
        .unwrap_or_default();
    let is_wanted = matches!(flags.registry, Some(RegistryFlag::Open | RegistryFlag::Login));
    if is_wanted
        && listen.is_some()
        && !listeners.is_empty()
        && registry_listeners.direct.is_empty()
    {
        report.problem(origins.of("--registry"), REGISTRY_CLOSED);
    }
    let console = ConsoleConfig {
        hides_names: is_secured && flags.metrics != Some(MetricsFlag::Open),
        access,
        is_automatic,
        hosts,
        registry,
        registry_listeners,
        schema_registry,
    };
    (listen, console)
}

fn outside_registry(sources: &ConfigInputs, report: &mut ConfigReport) -> Option<Secret> {
    let url = sources.flags.schema_registry.as_ref().filter(|url| !url.is_empty())?;
    report.check(sources.origins.of("--schema-registry"), web::check_url(url))?;
    Some(url.into())
}

fn listen(text: Option<&str>, has_tls: bool) -> Result<Option<HttpListen>, InvalidValue> {
    let Some(text) = text else {
        return Ok(Some(HttpListen { address: LISTEN_DEFAULT, is_explicit: false, has_tls }));
    };
    if text == "none" {
        return Ok(None);
    }
    let with_host = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.into() };
    let address = sources::look_up(with_host).map_err(|why| {
        invalid!("expected HOST:PORT such as {LISTEN_DEFAULT}, or none, found {text:?}: {why}")
    })?;
    Ok(Some(HttpListen { address, is_explicit: true, has_tls }))
}

/// `why_not_open` says why `auto` must not let everyone in.
fn access(
    flag: ConsoleFlag,
    why_not_open: Option<&'static str>,
    usable: &[(ListenerId, &Listener)],
    inter_broker: &str,
) -> Result<ConsoleAccess, &'static str> {
    // The listener between brokers is often behind a firewall, and its users are super users.
    let login = usable.iter().filter(|(_, it)| it.protocol.has_sasl());
    let login = login.min_by_key(|(_, it)| (it.name == inter_broker, !it.protocol.has_tls()));
    let login = login.map(|(id, _)| ConsoleAccess::Login(*id));
    // Every broker can reach the addresses that the others advertise for replication.
    let open = usable.iter().filter(|(_, it)| !it.protocol.has_sasl());
    let open = open.min_by_key(|(_, it)| it.name != inter_broker);
    let open = open.map(|(id, _)| ConsoleAccess::Open(*id));
    let missing =
        if usable.is_empty() { ONLY_CERTIFICATES } else { why_not_open.unwrap_or(NO_SASL) };
    match flag {
        ConsoleFlag::Auto => Ok(open
            .filter(|_| why_not_open.is_none())
            .or(login)
            .unwrap_or(ConsoleAccess::Closed(missing))),
        ConsoleFlag::Login => {
            login.ok_or("a login needs a listener with SASL that asks for no client certificate")
        }
        ConsoleFlag::Open => {
            open.ok_or("this needs a listener that asks for no login and no client certificate")
        }
        ConsoleFlag::Off => Ok(ConsoleAccess::Off),
    }
}
