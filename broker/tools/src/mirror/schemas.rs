//! `ringlog mirror copy-schemas` is `ringlog schema import` from the source's topic `_schemas`. So
//! the source's registry need not run, and needs no login of its own.

use std::time::Duration;

use ringlog_client::{Admin, BootstrapServers, Error, ErrorKind, Result, now, sleep};
use ringlog_mirror::cluster;
use ringlog_mirror::schemas::SchemaReplay;
use ringlog_mirror::source::explain;
use ringlog_registry::{ParserResults, Registry, RegistryAction, RegistryRequest, RegistryUser};
use ringlog_schemas::SchemaWorkers;

use super::access::CopyArgs;
use super::poller::POLL_INTERVAL;
use crate::output::{confirm, warn};
use crate::registry::{RegistryArgs, RegistryReader, refusal};
use crate::schema::import;

/// Answers queries from a replayed topic, as its registry would.
struct ReplayedRegistry<'a> {
    registry: &'a Registry,
    workers: SchemaWorkers,
}

impl RegistryReader for ReplayedRegistry<'_> {
    fn get_text(&self, target: &str) -> Result<String> {
        let refused =
            |it: ringlog_registry::Error| refusal(it.status(), it.code as u32, it.message);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = RegistryRequest::parse("GET", path, query, &[]).map_err(refused)?;
        let user = RegistryUser { principal: None, allows: &|_| true, advice: "" };
        let mut findings = ParserResults::default();
        loop {
            match self.registry.handle(&request, user, &findings).map_err(refused)? {
                RegistryAction::Response(text) => return Ok(text),
                RegistryAction::Ask(question) => {
                    findings.learn(question, &mut self.workers.clone()).map_err(refused)?;
                }
                RegistryAction::Write(_) => unreachable!("a GET request changes nothing"),
            }
        }
    }
}

/// Reads all of a cluster's topic `_schemas`, which need not exist.
fn replay(cluster: &mut Admin, timeout: Duration) -> Result<SchemaReplay> {
    let mut replay = SchemaReplay::default();
    // One call reads only for a few seconds.
    let deadline = now() + timeout;
    while let Err(error) = replay.catch_up(cluster) {
        if error.kind != ErrorKind::Unavailable || now() >= deadline {
            return Err(error.about("topic _schemas"));
        }
        sleep(POLL_INTERVAL);
    }
    Ok(replay)
}

/// Says which versions of this cluster's registry the source's lacks.
pub(super) fn missing_in_source(
    source: &mut Admin,
    here: &mut Admin,
    timeout: Duration,
) -> Result<Vec<String>> {
    let theirs = replay(source, timeout).map_err(explain)?;
    let missing = replay(here, timeout)?.versions_missing_in(&theirs);
    let describe = |version| format!("{version} is missing in the source's topic _schemas");
    Ok(missing.into_iter().map(describe).collect())
}

pub(super) fn copy(
    admin: &mut Admin,
    bootstrap: &BootstrapServers,
    args: &CopyArgs,
    target: &RegistryArgs,
) -> Result<()> {
    let source = &mut args.source.connect(&cluster::status(admin, &args.source.name)?)?;
    let replay = replay(source, bootstrap.timeout()).map_err(explain)?;
    if !replay.has_topic() {
        return Err(Error::not_found(
            "the source has no topic _schemas. `ringlog schema import` copies from a registry",
        ));
    }
    replay.skipped().for_each(|difference| warn(&difference.text));
    let source =
        ReplayedRegistry { registry: replay.registry(), workers: SchemaWorkers::default() };
    let target = &target.client(bootstrap)?;
    if !args.yes {
        import::run(&source, "the source", target, true)?;
        confirm("Copy them?", false)?;
    }
    import::run(&source, "the source", target, false)
}
