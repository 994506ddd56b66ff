//! The TLS of a node's listeners, and of its connections to other nodes.
//! `broker/docs/operating/tls.md` describes it for operators.
//!
//! Invariant: a listener whose protocol has TLS is in [`TlsListeners`], or the node does not start.

mod listener;
mod mapping;

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_metadata::MetadataImage;
use ringlog_shard::tls::{self, ClientTls, SettingError};
use ringlog_wire::security::SecurityProtocol;

pub use self::listener::{ActiveKeyStores, ListenerTls, StoresRefusal, UnmappedSubject};
use self::listener::{ListenerSettings, ListenerUse};
use self::mapping::PrincipalMappingRules;
use crate::cluster::{ClusterConfig, ControllerConfig};
use crate::error::{InvalidValue, invalid};
use crate::http::HTTPS_LISTENER;
use crate::listeners::Listener;
use crate::origin::{ConfigDialect, ConfigReport, GivenSetting};
use crate::sources::ConfigInputs;
use crate::{http, listeners};

const PRINCIPAL_BUILDER: &str = "principal.builder.class";
const DEFAULT_BUILDER: &str =
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

/// The listeners with TLS that a node has or connects to. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct TlsListeners(Vec<Arc<ListenerTls>>);

impl TlsListeners {
    /// The TLS of the listener with this name, if it has any.
    pub fn of(&self, name: &str) -> Option<&Arc<ListenerTls>> {
        self.0.iter().find(|listener| listener.name == name)
    }

    /// All of these listeners.
    pub fn listeners(&self) -> &[Arc<ListenerTls>] {
        &self.0
    }

    /// Calls [`ListenerTls::reconfigure`] for all listeners.
    pub fn reconfigure(&self, image: &MetadataImage, node_id: i32) {
        for listener in &self.0 {
            listener.reconfigure(image, node_id);
        }
    }

    /// Checks that every listener could use `dynamic` as the node's dynamic settings. This blocks.
    ///
    /// # Errors
    /// A message for the user.
    pub fn validate(&self, dynamic: &BTreeMap<String, String>) -> Result<(), InvalidValue> {
        self.0.iter().try_for_each(|listener| listener.validate(dynamic))
    }

    /// Checks that a dynamic TLS setting with a listener's prefix names one of these listeners.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check_listener_of(&self, setting: &str) -> Result<(), InvalidValue> {
        let Some(rest) = setting.strip_prefix("listener.name.") else { return Ok(()) };
        let names: Vec<_> = self.0.iter().map(|listener| listener.name.to_lowercase()).collect();
        let is_named =
            |name: &String| rest.strip_prefix(name).is_some_and(|it| it.starts_with('.'));
        if !is_of_tls(setting) || names.iter().any(is_named) {
            return Ok(());
        }
        Err(invalid!("{setting} names no listener with TLS. This node has: {}.", names.join(", ")))
    }

    fn client(&self, name: &str) -> Option<ClientTls> {
        self.of(name)?.client.clone()
    }
}

/// Loads the stores of all listeners, and gives `cluster` and `controller` their parts.
pub(super) fn resolve(
    sources: &ConfigInputs,
    listeners: &[Listener],
    cluster: &mut ClusterConfig,
    controller: Option<&mut ControllerConfig>,
    report: &mut ConfigReport,
) -> TlsListeners {
    let has_peers = controller.as_ref().is_none_or(|own| own.address.is_some());
    let is_own_quorum = controller.as_ref().is_some_and(|own| own.is_own_quorum());
    let controller_name = listeners::controller_name(sources);
    let mut uses: Vec<(&str, SecurityProtocol, ListenerUse)> = Vec::new();
    for Listener { name, protocol, .. } in listeners {
        let connects = has_peers && *name == cluster.listener;
        uses.push((name, *protocol, ListenerUse { accepts: true, connects }));
    }
    if has_peers {
        listeners::check_controller_is_mapped(sources, listeners, report);
        let used = ListenerUse { accepts: controller.is_some(), connects: true };
        uses.push((&controller_name, cluster.controller_protocol, used));
    }
    if http::has_tls(sources) {
        // Browsers log in with passwords, so the general `ssl.client.auth` does not apply.
        let used = ListenerUse { accepts: true, connects: false };
        uses.push((HTTPS_LISTENER, SecurityProtocol::SaslSsl, used));
    }
    uses.retain(|(_, protocol, _)| protocol.has_tls());
    let given: BTreeMap<_, _> = sources.settings.iter().map(|it| (&it.name, it)).collect();
    let given: Vec<&GivenSetting> = given.into_values().filter(|it| is_of_tls(&it.name)).collect();
    let problems_before = report.problems.len();
    // Without TLS, the setting that an unknown name may stand for would have no effect either.
    let is_idle = |name: &str| uses.is_empty() && name.contains("ssl.") && tls_part(name).is_none();
    for setting in given.iter().filter(|it| !is_idle(&it.name)) {
        report.check(&setting.given.origin, check(sources, setting));
    }
    if report.problems.len() > problems_before {
        return TlsListeners::default();
    } else if uses.is_empty() {
        report_unused(&given, report);
    }
    let statics: BTreeMap<_, _> =
        given.iter().map(|it| (it.name.clone(), it.given.value.clone())).collect();
    let stores = statics.iter().filter(|(name, _)| name.ends_with(listener::LOCATION));
    let mut dirs = Vec::from_iter(stores.filter_map(|(_, path)| listener::folder_of(path)));
    dirs.extend(sources.paths("--tls-dirs", sources.flags.tls_dirs.as_ref(), report));
    let mut tls = TlsListeners::default();
    for (name, protocol, used) in uses {
        let settings = ListenerSettings::new(name, protocol, statics.clone(), dirs.clone());
        let problem = match ListenerTls::load(settings, used) {
            Ok(listener) => {
                let material = listener.state().material;
                tls.0.push(Arc::new(listener));
                let is_shown_to_nodes = used.accepts && used.connects && !is_own_quorum;
                if is_shown_to_nodes { material.unsupported_certificate() } else { None }
            }
            Err(problem) => Some(problem),
        };
        if let Some(SettingError { setting, why, .. }) = problem {
            let given = sources.setting_of_listener(name, setting);
            let origin = given.map_or(setting.to_string(), |given| given.origin.origin);
            report.problem(origin, format!("for the listener {name}, {why}"));
        }
        if name != HTTPS_LISTENER {
            warn_of_ignored_client_auth(sources, name, protocol, report);
        }
    }
    cluster.broker_tls = tls.client(&cluster.listener);
    cluster.controller_tls = tls.client(&controller_name);
    if let Some(controller) = controller {
        controller.tls = tls.of(&controller_name).cloned();
    }
    tls
}

/// Whether a setting concerns TLS or the principals that it gives, also if it is misspelled.
pub fn is_of_tls(name: &str) -> bool {
    let has_listener = name.starts_with("listener");
    name.starts_with("ssl.")
        || has_listener && name.contains(".ssl.") && !name.contains("sasl.")
        || has_listener && tls_part(name).is_some()
        || name == PRINCIPAL_BUILDER
        || name == "security.providers"
}

/// The known setting with which `name` ends.
fn tls_part(name: &str) -> Option<&'static str> {
    let own = [listener::MAPPING_RULES, listener::NEW_SUBJECT, listener::NEW_HOSTS];
    let mut known = tls::SETTINGS.iter().map(|it| it.0).chain(own).chain([PRINCIPAL_BUILDER]);
    known
        .find(|it| name.strip_suffix(it).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
}

/// Says why the node cannot start with a setting. Kafka ignores a misspelled name, but a misspelled
/// `ssl.client.auth` would leave a port open.
fn check(sources: &ConfigInputs, setting: &GivenSetting) -> Result<(), InvalidValue> {
    let name = setting.name.as_str();
    let value = setting.given.value.as_str();
    if name == "security.providers" {
        return value.is_empty().then_some(()).ok_or_else(|| {
            invalid!("Ringlog cannot run Java's providers. Start with --set {name}=")
        });
    }
    let known = tls_part(name).ok_or_else(|| {
        invalid!("Kafka 4.4 has no TLS setting of this name. Correct or remove it")
    })?;
    let prefix = name.strip_suffix(known).unwrap_or_default();
    let mut names = listeners::all_names(sources);
    names.extend(http::has_tls(sources).then(|| HTTPS_LISTENER.to_string()));
    let is_prefix = |name: &String| prefix == format!("listener.name.{}.", name.to_lowercase());
    if !prefix.is_empty() && !names.iter().any(is_prefix) {
        return Err(invalid!(
            "expected listener.name.NAME.{known}, where NAME is one of these in lower case: {}",
            names.join(", ")
        ));
    }
    let is_one_of = |valid: &[&str]| valid.iter().any(|it| it.eq_ignore_ascii_case(value));
    let lacks_tls = |name: &String| {
        is_prefix(name)
            && name != HTTPS_LISTENER
            && !listeners::protocol_of(sources, name).has_tls()
    };
    match known {
        listener::CLIENT_AUTH if names.iter().any(lacks_tls) && !is_one_of(&["", "none"]) => {
            Err(invalid!(
                "this listener has no TLS, so its clients cannot show certificates. Remove the \
                 setting, or give the listener the protocol SSL"
            ))
        }
        PRINCIPAL_BUILDER if !is_one_of(&["", DEFAULT_BUILDER]) => Err(invalid!(
            "Ringlog cannot run Java classes, and supports only {DEFAULT_BUILDER}. See whether \
             ssl.principal.mapping.rules can give the same names, and start with --set {name}="
        )),
        listener::NEW_SUBJECT | listener::NEW_HOSTS if !is_one_of(&["true", "false"]) => {
            Err(invalid!("expected true or false, found {value:?}"))
        }
        listener::MAPPING_RULES => PrincipalMappingRules::parse(value).map(drop),
        _ => tls::check_setting(known, value).map_err(InvalidValue::new),
    }
}

/// Kafka's own configurations often have such settings left over. An operator who gives them to
/// Ringlog expects a protection that no listener has.
fn report_unused(given: &[&GivenSetting], report: &mut ConfigReport) {
    for GivenSetting { given, written_for, .. } in
        given.iter().filter(|it| it.name.contains("ssl."))
    {
        match written_for {
            ConfigDialect::Kafka => {
                report.warn(&given.origin, "has no effect: no listener uses TLS")
            }
            ConfigDialect::Ringlog => report.problem(
                &given.origin,
                "no listener uses TLS. Name one, as in --listen SSL://HOST:PORT",
            ),
        }
    }
}

fn warn_of_ignored_client_auth(
    sources: &ConfigInputs,
    name: &str,
    protocol: SecurityProtocol,
    report: &mut ConfigReport,
) {
    let own = format!("listener.name.{}.{}", name.to_lowercase(), listener::CLIENT_AUTH);
    let general = sources.setting(listener::CLIENT_AUTH);
    let general = general.filter(|it| !it.value.eq_ignore_ascii_case("none"));
    if let Some(given) = general
        && protocol.has_sasl()
        && sources.setting(&own).is_none()
    {
        let why = format!("as in Kafka, this does not apply to {name}, which has SASL. Set {own}");
        report.warn(given.origin, why);
    }
}
