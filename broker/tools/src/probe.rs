//! `ringlog probe` asks a broker's `/ready`, `/caught-up` or `/health`. It is the health check of
//! the container image, which has no curl.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Args, ValueEnum};
use ureq::tls::TlsConfig;

/// How long the probe waits for the whole answer. The broker gives its shards one second, and the
/// image's health check gives the probe ten.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The arguments of `ringlog probe`.
#[derive(Args)]
pub struct ProbeArgs {
    /// What to ask
    #[arg(value_enum, default_value = "ready")]
    question: ProbeKind,
    /// The broker's --http-listen. The probe does not read the broker's configuration file, and
    /// with `https://` it does not check the certificate
    #[arg(long, env = "RINGLOG_HTTP_LISTEN", value_name = "HOST:PORT")]
    #[arg(default_value = "127.0.0.1:9644")]
    http_listen: String,
}

#[derive(Clone, Copy, ValueEnum)]
enum ProbeKind {
    /// Does this process serve clients?
    Ready,
    /// Is it ready, and have its replicas been in sync since its start?
    CaughtUp,
    /// Does everything work, also in the rest of the cluster? Never restart a broker for this
    Health,
}

/// Appends the broker's answer to `out`.
///
/// # Errors
/// Fails if the broker does not answer, or answers with another status than 200.
pub fn run(args: &ProbeArgs, out: &mut String) -> anyhow::Result<()> {
    if args.http_listen == "none" {
        bail!("the probe needs the broker's HTTP port, but --http-listen is none");
    }
    let (path, state) = match args.question {
        ProbeKind::Ready => ("ready", "ready"),
        ProbeKind::CaughtUp => ("caught-up", "caught up"),
        ProbeKind::Health => ("health", "healthy"),
    };
    let (scheme, listen) =
        args.http_listen.split_once("://").unwrap_or(("http", &args.http_listen));
    let url = format!("{scheme}://{}/{path}", reachable(listen));
    // A certificate rarely names the loopback address, and the probe sends no secret. The probes of
    // Kubernetes do not check certificates either.
    let tls = TlsConfig::builder()
        .disable_verification(true)
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .build();
    let agent = ureq::Agent::config_builder()
        .tls_config(tls)
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .timeout_global(Some(TIMEOUT))
        .build()
        .new_agent();
    let no_response = |error: ureq::Error| {
        anyhow!("{url} does not answer ({error}). Start the broker, or give its --http-listen")
    };
    let mut response = agent.get(&url).call().map_err(no_response)?;
    let body = response.body_mut().read_to_string().map_err(no_response)?;
    let _ = writeln!(out, "{}", body.trim_end());
    match response.status().as_u16() {
        200 => Ok(()),
        status => Err(anyhow!("the broker is not {state}: {url} answers {status}")),
    }
}

/// The address at which this machine reaches a listener, which may be bound to all addresses.
fn reachable(listen: &str) -> String {
    match listen.rsplit_once(':') {
        Some(("" | "0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        _ => listen.into(),
    }
}
