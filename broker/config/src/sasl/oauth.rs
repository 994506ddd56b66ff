//! Reads a listener's `sasl.oauthbearer.*` settings (KIP-768).

use std::sync::Arc;
use std::time::Duration;

use ringlog_metadata::access::jwt::{JwtRules, SigningKeys};
use ringlog_wire::sasl::SaslMechanism::OAuthBearer;

use super::{INT_MAX, full_name, names, number, problem, setting};
use crate::origin::ConfigReport;
use crate::sources::ConfigInputs;

const HANDLER: &str = "sasl.server.callback.handler.class";

/// Where an identity provider publishes its keys, and how often they are fetched.
#[derive(Clone, Debug)]
pub struct JwtKeySource {
    /// `sasl.oauthbearer.jwks.endpoint.url`. It begins with `file:`, `http://` or `https://`, and
    /// may hold a password.
    pub url: String,
    /// Where the operator gave the address. The log names this place instead of the address.
    pub origin: String,
    /// The first listener that uses the keys. `/health` names it, because `origin` can be a path.
    pub listener: String,
    /// The time between two fetches.
    pub refresh: Duration,
    /// The first wait after a failed fetch, which doubles with each further failure.
    pub backoff: Duration,
    /// The longest wait after a failed fetch.
    pub backoff_max: Duration,
    /// Where the keys go.
    pub keys: Arc<SigningKeys>,
}

/// Reads the rules of a listener, and adds the source of its keys to `known` if that is new.
pub(super) fn resolve(
    sources: &ConfigInputs,
    listener: &str,
    known: &mut Vec<JwtKeySource>,
    report: &mut ConfigReport,
) -> Option<JwtRules> {
    let handler = setting(sources, listener, OAuthBearer, HANDLER);
    if !handler.is_some_and(|it| names::is_validator(&it.value)) {
        let why = "without its validator, Kafka accepts unsigned tokens for any user, and Ringlog \
                   never does. Set this to org.apache.kafka.common.security.oauthbearer.\
                   OAuthBearerValidatorCallbackHandler";
        report.problem(full_name(listener, OAuthBearer, HANDLER), why);
    }
    let get = |name| setting(sources, listener, OAuthBearer, &format!("sasl.oauthbearer.{name}"));
    let mut span = |name, default| {
        Duration::from_millis(number(get(name), 1..=INT_MAX, default, report) as u64)
    };
    let refresh = span("jwks.endpoint.refresh.ms", 3_600_000);
    let backoff = span("jwks.endpoint.retry.backoff.ms", 100);
    let backoff_max = span("jwks.endpoint.retry.backoff.max.ms", 10_000);
    let clock_skew_ms = number(get("clock.skew.seconds"), 0..=INT_MAX, 30, report) * 1000;
    let [url, issuer, audiences] = ["jwks.endpoint.url", "expected.issuer", "expected.audience"]
        .map(|name| {
            let given = get(name);
            if given.is_none() {
                let why = format!("the listener {listener} needs this setting to check tokens");
                report.problem(format!("sasl.oauthbearer.{name}"), why);
            }
            given
        });
    let url = url?;
    if !["file:", "http://", "https://"].iter().any(|scheme| url.value.starts_with(scheme)) {
        problem(report, &url.origin, "expected an address that begins with https:, http: or file:");
    }
    let at = known.iter().position(|it| it.url == url.value).unwrap_or_else(|| {
        let origin = url.origin.origin;
        let url = url.value;
        known.push(JwtKeySource {
            url,
            origin,
            listener: listener.to_string(),
            refresh,
            backoff,
            backoff_max,
            keys: Arc::default(),
        });
        known.len() - 1
    });
    Some(JwtRules {
        keys: Arc::clone(&known[at].keys),
        issuer: issuer?.value,
        audiences: audiences?.items().map(str::to_string).collect(),
        subject_claim: get("sub.claim.name").map_or("sub".into(), |it| it.value),
        clock_skew_ms,
    })
}
