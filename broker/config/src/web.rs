//! The web addresses that settings name, and the HTTP client for identity providers.

use std::sync::Arc;
use std::time::Duration;

use ureq::Agent;
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};

use crate::error::{InvalidValue, invalid};

/// Where Linux distributions keep the certificates of the authorities that the system trusts.
const CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A blocking client for `url` and the paths below it. It trusts the system's authorities, uses no
/// proxy, and follows no redirect from https to http. `timeout` limits each whole request.
#[allow(clippy::disallowed_methods, reason = "these clients are not simulated")]
pub fn agent(url: &str, timeout: Duration) -> Agent {
    let bundle = CA_BUNDLES.iter().find_map(|path| std::fs::read(path).ok()).unwrap_or_default();
    let authorities = parse_pem(&bundle).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::Specific(Arc::new(authorities.collect())))
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .build();
    Agent::config_builder()
        .tls_config(tls)
        .https_only(url.starts_with("https:"))
        .proxy(None)
        .timeout_global(Some(timeout))
        .build()
        .new_agent()
}

/// Describes an error without the address, which may hold a password.
pub fn explain(error: ureq::Error) -> String {
    match error {
        ureq::Error::BadUri(_) | ureq::Error::RequireHttpsOnly(_) => {
            "the address is malformed, or redirects from https to http".into()
        }
        error => error.to_string(),
    }
}

/// Checks that `url` is an address for HTTP or HTTPS.
///
/// # Errors
/// A message that does not quote the address.
pub fn check_url(url: &str) -> Result<(), InvalidValue> {
    let parsed = url.parse::<ureq::http::Uri>().ok().filter(|it| it.host().is_some());
    match parsed.as_ref().and_then(|it| it.scheme_str()) {
        Some("http" | "https") => Ok(()),
        _ => Err(invalid!("expected an address such as http://registry:8081")),
    }
}
