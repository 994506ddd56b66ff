//! What this node logs in with when it connects to other brokers and to the controllers.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::sasl::{SaslMechanism, Secret};

use crate::cluster::ClusterConfig;
use crate::error::{InvalidValue, invalid};
use crate::listeners::{controller_name, protocol_of};
use crate::origin::ConfigReport;
use crate::sasl::login_module;
use crate::sources::ConfigInputs;

impl ClusterConfig {
    /// The SCRAM users as whom this node logs in to others, with their passwords.
    pub fn scram_users(&self) -> BTreeMap<String, Secret> {
        let logins = [&self.broker_login, &self.controller_login].into_iter().flatten();
        let users = logins.filter_map(|login| login.scram_user());
        users.map(|(name, password)| (name.into(), password.clone())).collect()
    }
}

/// Gives a node that has peers its credentials.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    is_broker: bool,
    cluster: &mut ClusterConfig,
    report: &mut ConfigReport,
) {
    if is_broker {
        let choice = "sasl.mechanism.inter.broker.protocol";
        cluster.broker_login = credentials(sources, &cluster.listener, choice, report);
    }
    let choice = "sasl.mechanism.controller.protocol";
    cluster.controller_login = credentials(sources, &controller_name(sources), choice, report);
}

/// The credentials for the other nodes' listener of the name `listener`, if it has SASL. The
/// setting `choice` names the mechanism.
fn credentials(
    sources: &ConfigInputs,
    listener: &str,
    choice: &str,
    report: &mut ConfigReport,
) -> Option<Arc<SaslCredentials>> {
    if !protocol_of(sources, listener).has_sasl() {
        return None;
    }
    let given = sources.setting(choice);
    let mechanism = given.as_ref().and_then(|given| SaslMechanism::named(&given.value));
    let Some(mechanism) = mechanism.filter(|mechanism| *mechanism != SaslMechanism::OAuthBearer)
    else {
        let why = format!(
            "nodes log in to the listener {listener}, so this must be PLAIN, SCRAM-SHA-256 or \
             SCRAM-SHA-512"
        );
        report.problem(given.map_or(choice.into(), |given| given.origin.origin), why);
        return None;
    };
    let lower = [listener, mechanism.name()].map(str::to_lowercase).join(".");
    let credentials = login_module(sources, listener, mechanism, report)
        .ok_or_else(|| invalid!("this must give the username and password with which nodes log in"))
        .and_then(|module| {
            SaslCredentials::of_module(mechanism, &module).map_err(InvalidValue::new)
        });
    report.check(format!("listener.name.{lower}.sasl.jaas.config"), credentials).map(Arc::new)
}
