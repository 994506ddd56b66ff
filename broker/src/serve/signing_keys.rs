//! Fetches the public keys with which OAUTHBEARER tokens are checked. Each source has a thread of
//! its own, so a slow identity provider delays nothing else.
//!
//! Invariant: a failed fetch keeps the previous keys. Without any keys, every token is refused.
#![allow(clippy::disallowed_methods, reason = "these threads are not simulated")]

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use ringlog_config::{Config, JwtKeySource, web};
use ringlog_metrics::status::SharedStatus;

/// How long one fetch may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The largest key set, in bytes.
const KEY_SET_BYTES_MAX: u64 = 1 << 20;
/// The shortest time after a fetch at which a token with an unknown key causes another one. Any
/// client can send such a token.
const MISSING_KEY_INTERVAL: Duration = Duration::from_secs(10);
/// How often a thread looks whether a fetch is due.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Fetches each key set once, and starts the threads that keep them current. The threads end when
/// `status` is dropped.
///
/// # Errors
/// A key set in a file is unusable. An address that does not answer is only reported, because a
/// broker must be able to start while its identity provider is down.
pub(super) fn start(config: &Config, status: &Arc<SharedStatus>) -> anyhow::Result<()> {
    for source in &config.logins.key_sources {
        let first = load(source);
        if let Err(why) = &first
            && source.url.starts_with("file:")
        {
            bail!("{}: {why:#}", source.origin);
        }
        report(source, status, &first);
        let source = source.clone();
        let status = Arc::downgrade(status);
        std::thread::Builder::new()
            .name("signing-keys".into())
            .spawn(move || refresh(&source, &status, first.is_ok()))
            .context("a thread cannot be started")?;
    }
    Ok(())
}

fn refresh(source: &JwtKeySource, status: &Weak<SharedStatus>, mut is_current: bool) {
    let mut fetched_at = Instant::now();
    let mut backoff = source.backoff;
    while status.strong_count() > 0 {
        std::thread::sleep(POLL_INTERVAL);
        let age = fetched_at.elapsed();
        let is_due = age >= if is_current { source.refresh } else { backoff };
        if !(is_due || age >= MISSING_KEY_INTERVAL && source.keys.take_missing()) {
            continue;
        }
        let loaded = load(source);
        backoff = if is_current { source.backoff } else { source.backoff_max.min(2 * backoff) };
        fetched_at = Instant::now();
        is_current = loaded.is_ok();
        if let Some(status) = status.upgrade() {
            report(source, &status, &loaded);
        }
    }
}

/// Tells `/health` the result of a fetch, and logs it if it is a change.
fn report(source: &JwtKeySource, status: &SharedStatus, loaded: &anyhow::Result<()>) {
    let origin = &source.origin;
    let Err(why) = loaded else {
        if status.lock().key_problems.remove(origin).is_some() {
            tracing::info!(setting = origin, "the keys for OAUTHBEARER can be fetched again");
        }
        return;
    };
    let listener = &source.listener;
    let text = format!(
        "The keys for OAUTHBEARER cannot be fetched for the listener {listener}: {why:#}. Only \
         tokens that were signed with keys from an earlier fetch are accepted. Check the identity \
         provider, and that this node can reach it."
    );
    if status.lock().key_problems.insert(origin.clone(), text.clone()).is_none() {
        tracing::warn!(setting = origin, "{text}");
    }
}

fn load(source: &JwtKeySource) -> anyhow::Result<()> {
    let json = match source.url.strip_prefix("file:") {
        Some(path) => std::fs::read(path.strip_prefix("//").unwrap_or(path))
            .context("the file cannot be read")?,
        None => fetch(&source.url).map_err(|error| anyhow!(web::explain(error)))?,
    };
    source.keys.replace(&json).map(drop).map_err(anyhow::Error::msg)
}

fn fetch(url: &str) -> Result<Vec<u8>, ureq::Error> {
    let agent = web::agent(url, TIMEOUT);
    agent.get(url).call()?.body_mut().with_config().limit(KEY_SET_BYTES_MAX).read_to_vec()
}
