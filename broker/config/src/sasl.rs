//! Reads the settings for SASL logins and delegation tokens (`broker/docs/operating/logins.md`).
//!
//! Invariants: a listener whose protocol has SASL gets [`LoginSettings`], or the start stops. No
//! message quotes the value of a setting that may hold a password.

mod names;
mod oauth;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ringlog_metadata::access::login::{ListenerCredentials, LoginSettings};
use ringlog_metadata::access::tokens::TokenSettings;
use ringlog_wire::records::MetadataRecord;
use ringlog_wire::sasl::jaas::{self, LoginModule};
use ringlog_wire::sasl::{SaslMechanism, Secret};

pub(crate) use self::names::is_for_logins;
pub use self::oauth::JwtKeySource;
use crate::cluster::ControllerConfig;
use crate::environment::PASSWORD_VARIABLE;
use crate::error::{InvalidValue, invalid};
use crate::listeners;
use crate::listeners::{Listener, ListenerId};
use crate::origin::{ConfigReport, GivenValue};
use crate::sources::ConfigInputs;

/// The longest time that a login may take, in milliseconds. Clients give up after 30 s by default.
const LOGIN_MS_MAX: i64 = 30_000;
const DAY_MS: i64 = 86_400_000;
const INT_MAX: i64 = i32::MAX as i64;
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const TOKEN_KEY: &str = "delegation.token.secret.key";

/// Who may log in at this node, and how.
#[derive(Clone, Debug, Default)]
pub struct LoginConfig {
    /// The settings of each of the broker's listeners that has SASL.
    of_listeners: Vec<Option<Arc<LoginSettings>>>,
    /// The settings of this node's controller listener, if that has SASL.
    pub of_controller: Option<Arc<LoginSettings>>,
    /// Where the keys for OAUTHBEARER come from.
    pub key_sources: Vec<JwtKeySource>,
    /// Present if delegation tokens are enabled.
    pub tokens: Option<TokenSettings>,
    /// `--add-user` with its password.
    pub first_user: Option<(String, Secret)>,
    /// The users of `kafka-storage format --add-scram`. A start reads them from the data directory.
    pub formatted_users: Vec<MetadataRecord>,
}

impl LoginConfig {
    /// The settings of one of the broker's listeners, if it has SASL.
    pub fn of(&self, listener: ListenerId) -> Option<&Arc<LoginSettings>> {
        self.of_listeners[usize::from(listener.0)].as_ref()
    }
}

/// Reads the settings of the broker's listeners and of the listener of this node's controller.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    of_broker: &[Listener],
    controller: Option<&ControllerConfig>,
    report: &mut ConfigReport,
) -> LoginConfig {
    let has_controller_logins = listeners::controller_protocol(sources).has_sasl();
    let is_used = has_controller_logins || of_broker.iter().any(|it| it.protocol.has_sasl());
    names::check(sources, is_used, report);
    let mut key_sources = Vec::new();
    let mut settings = |name: &str| Arc::new(of_listener(sources, name, &mut key_sources, report));
    let of_listeners =
        of_broker.iter().map(|it| it.protocol.has_sasl().then(|| settings(&it.name))).collect();
    let listening = controller.filter(|it| has_controller_logins && it.address.is_some());
    let of_controller = listening.map(|it| settings(&it.listener));
    let first_user = first_user(sources, controller.is_some(), report);
    let tokens = tokens(sources, report);
    LoginConfig {
        of_listeners,
        of_controller,
        key_sources,
        tokens,
        first_user,
        formatted_users: Vec::new(),
    }
}

/// The value of a setting for one mechanism: `listener.name.LISTENER.MECHANISM.NAME`, or else the
/// listener's value.
fn setting(
    sources: &ConfigInputs,
    listener: &str,
    mechanism: SaslMechanism,
    name: &str,
) -> Option<GivenValue> {
    let own = sources.setting(&full_name(listener, mechanism, name));
    own.or_else(|| sources.setting_of_listener(listener, name))
}

fn full_name(listener: &str, mechanism: SaslMechanism, name: &str) -> String {
    format!("listener.name.{listener}.{mechanism}.{name}").to_lowercase()
}

/// Reports a problem once, although several listeners may have it.
fn problem(report: &mut ConfigReport, origin: impl std::fmt::Display, why: impl std::fmt::Display) {
    if !report.problems.contains(&format!("{origin}: {why}")) {
        report.problem(origin, why);
    }
}

fn number(
    given: Option<GivenValue>,
    range: RangeInclusive<i64>,
    default: i64,
    report: &mut ConfigReport,
) -> i64 {
    let Some(given) = given else { return default };
    given.value.parse().ok().filter(|it| range.contains(it)).unwrap_or_else(|| {
        let why = format!("expected a number from {} to {}", range.start(), range.end());
        problem(report, given.origin, why);
        default
    })
}

fn of_listener(
    sources: &ConfigInputs,
    listener: &str,
    key_sources: &mut Vec<JwtKeySource>,
    report: &mut ConfigReport,
) -> LoginSettings {
    let mechanisms = mechanisms(sources, listener, report);
    let token_key = sources.setting(TOKEN_KEY).map(|it| it.value.into());
    let mut credentials = ListenerCredentials { token_key, ..ListenerCredentials::default() };
    let mut lifetimes_ms = BTreeMap::new();
    for &mechanism in &mechanisms {
        let module = login_module(sources, listener, mechanism, report);
        match mechanism {
            SaslMechanism::Plain => credentials.passwords = passwords(listener, module, report),
            SaslMechanism::Scram(_) => {}
            SaslMechanism::OAuthBearer => {
                credentials.jwt = oauth::resolve(sources, listener, key_sources, report);
            }
        }
        let lifetime = setting(sources, listener, mechanism, "connections.max.reauth.ms");
        let lifetime_ms = number(lifetime, 0..=i64::MAX, 0, report);
        lifetimes_ms.extend((lifetime_ms > 0).then_some((mechanism, lifetime_ms)));
    }
    let frame = sources.setting_of_listener(listener, "sasl.server.max.receive.size");
    let delay = sources.setting("connection.failed.authentication.delay.ms");
    let idle_ms = sources.setting("connections.max.idle.ms").and_then(|it| it.value.parse().ok());
    LoginSettings {
        listener: listener.into(),
        mechanisms,
        lifetimes_ms,
        frame_bytes_max: number(frame, 1..=INT_MAX, 512 << 10, report) as u32,
        failure_delay_ms: number(delay, 0..=INT_MAX, 100, report),
        login_ms_max: idle_ms.filter(|ms| (1..LOGIN_MS_MAX).contains(ms)).unwrap_or(LOGIN_MS_MAX),
        credentials,
    }
}

fn mechanisms(
    sources: &ConfigInputs,
    listener: &str,
    report: &mut ConfigReport,
) -> Vec<SaslMechanism> {
    let supported = SaslMechanism::ALL.map(SaslMechanism::name).join(", ");
    let given = sources.setting_of_listener(listener, MECHANISMS);
    let Some(given) = given.filter(|it| it.items().next().is_some()) else {
        let why = format!(
            "the listener {listener} uses SASL, and Kafka's default mechanism is Kerberos, which \
             Ringlog does not support. Set this to one or more of {supported}"
        );
        report.problem(MECHANISMS, why);
        return Vec::new();
    };
    let mut mechanisms = Vec::new();
    for name in given.items() {
        match SaslMechanism::named(name) {
            Some(mechanism) if mechanisms.contains(&mechanism) => {}
            Some(mechanism) => mechanisms.push(mechanism),
            None => {
                let name = if name == "GSSAPI" { "Kerberos (GSSAPI)" } else { name };
                let why = format!(
                    "Ringlog does not support {name}. It supports {supported}. Take the others out \
                     of this setting"
                );
                problem(report, &given.origin, why);
            }
        }
    }
    mechanisms
}

/// The users of PLAIN: the options `user_NAME="PASSWORD"` of the listener's login module.
fn passwords(
    listener: &str,
    module: Option<LoginModule>,
    report: &mut ConfigReport,
) -> BTreeMap<String, Secret> {
    let options = module.into_iter().flat_map(|module| module.options);
    let user = |(name, password): (String, _)| Some((name.strip_prefix("user_")?.into(), password));
    let passwords: BTreeMap<_, _> = options.filter_map(user).collect();
    if passwords.is_empty() {
        let why = format!(
            "the listener {listener} offers PLAIN, but has no users. Set this to: {} required \
             user_NAME=\"PASSWORD\";",
            module_class(SaslMechanism::Plain)
        );
        report.problem(full_name(listener, SaslMechanism::Plain, "sasl.jaas.config"), why);
    }
    passwords
}

fn module_class(mechanism: SaslMechanism) -> &'static str {
    match mechanism {
        SaslMechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
        SaslMechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
        SaslMechanism::OAuthBearer => {
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
        }
    }
}

/// The login module of a listener for one mechanism. It comes from
/// `listener.name.LISTENER.MECHANISM.sasl.jaas.config`, or else from Kafka's static JAAS file.
pub(crate) fn login_module(
    sources: &ConfigInputs,
    listener: &str,
    mechanism: SaslMechanism,
    report: &mut ConfigReport,
) -> Option<LoginModule> {
    let class = module_class(mechanism);
    let (origin, found) = match sources.setting(&full_name(listener, mechanism, "sasl.jaas.config"))
    {
        Some(given) => {
            let module =
                LoginModule::parse(&given.value).map_err(InvalidValue::new).and_then(|it| {
                    if it.class == class {
                        Ok(Some(it))
                    } else {
                        Err(invalid!("for {mechanism}, Ringlog has only the module {class}"))
                    }
                });
            (given.origin.origin, module)
        }
        None => {
            let (path, named_by) = sources.jaas_file.as_ref()?;
            (format!("{named_by}: {path}"), module_in_file(path, listener, class))
        }
    };
    found.unwrap_or_else(|why| {
        problem(report, origin, why);
        None
    })
}

/// Finds a module in the section `LISTENER.KafkaServer` of a JAAS file, or else in `KafkaServer`.
fn module_in_file(
    path: &str,
    listener: &str,
    class: &str,
) -> Result<Option<LoginModule>, InvalidValue> {
    let mut sections = jaas::parse_file(&read_text(path)?).map_err(InvalidValue::new)?;
    let own = sections.remove(&format!("{}.KafkaServer", listener.to_lowercase()));
    let modules = own.or_else(|| sections.remove("KafkaServer")).unwrap_or_default();
    let is_known = |it: &LoginModule| SaslMechanism::ALL.map(module_class).contains(&&*it.class);
    if !modules.iter().all(is_known) {
        return Err(invalid!(
            "the section KafkaServer has a login module other than Kafka's own for PLAIN, SCRAM \
             and OAUTHBEARER. Ringlog supports neither Kerberos nor plugins"
        ));
    }
    Ok(modules.into_iter().find(|module| module.class == class))
}

#[allow(clippy::disallowed_methods, reason = "the file is a part of the configuration")]
fn read_text(path: impl AsRef<std::path::Path>) -> Result<String, InvalidValue> {
    let text = std::fs::File::open(path).and_then(ringlog_wire::text::read);
    text.map_err(|error| invalid!("the file cannot be read: {error}"))
}

fn tokens(sources: &ConfigInputs, report: &mut ConfigReport) -> Option<TokenSettings> {
    let mut time_ms = |name: &str, default| {
        number(sources.setting(&format!("delegation.token.{name}")), 1..=i64::MAX, default, report)
    };
    let lifetime_ms_max = time_ms("max.lifetime.ms", 7 * DAY_MS);
    let renewal_ms_max = time_ms("expiry.time.ms", DAY_MS);
    let check_interval_ms = time_ms("expiry.check.interval.ms", DAY_MS / 24);
    let key = sources.setting(TOKEN_KEY)?.value.into();
    Some(TokenSettings { key, lifetime_ms_max, renewal_ms_max, check_interval_ms })
}

fn first_user(
    sources: &ConfigInputs,
    is_controller: bool,
    report: &mut ConfigReport,
) -> Option<(String, Secret)> {
    let GivenValue { value: name, origin } =
        sources.option("--add-user", sources.flags.add_user.as_ref())?;
    if !is_controller {
        report.warn(origin, "has no effect on a node that is not a controller");
        return None;
    }
    let password = match &sources.flags.add_user_password_file {
        Some(path) => {
            let text =
                report.check(sources.origins.of("--add-user-password-file"), read_text(path));
            text?.trim_end_matches(['\r', '\n']).into()
        }
        None => sources.first_password.clone(),
    };
    if name.is_empty() || password.expose().is_empty() {
        let why = format!(
            "the user needs a name and a password. Give the password in {PASSWORD_VARIABLE}, or \
             with --add-user-password-file"
        );
        report.problem(origin, why);
    }
    Some((name, password))
}
