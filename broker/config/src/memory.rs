//! Checks that the shards and the settings fit into `--memory`. Each message names the figures that
//! would work.

use ringlog_metadata::defaults::BrokerDefaults;

use crate::error::{InvalidValue, invalid};
use crate::origin::ConfigReport;
use crate::sources::ConfigInputs;

/// The least memory that a shard needs, in bytes. The broker refuses to start with less.
pub(crate) const MEMORY_PER_SHARD_MIN: u64 = 32 << 20;
/// By default, a broker runs only as many shards as get this many bytes each.
pub(crate) const MEMORY_PER_DEFAULT_SHARD: u64 = 2 * MEMORY_PER_SHARD_MIN;
/// The least memory that the process needs beside `--memory`, in bytes: its code, its stacks and
/// the kernel's buffers.
const PROCESS_MEMORY_MIN: u64 = 32 << 20;
/// One window of replication may use 1/16 of a shard's memory.
pub(crate) const WINDOW_MEMORY_SHARE: u64 = 16;

/// Reads the size of an option.
pub(crate) fn parse_size(text: &str) -> Result<u64, InvalidValue> {
    ringlog_wire::text::parse_size(text).map_err(|error| invalid!("{error}"))
}

/// The size of one journal, from its part of the broker's `memory`, in bytes. Its records stay in
/// memory too. And each `sync` writes the journals of all `shards` to the disk in vain, so together
/// they are small.
pub(crate) fn journal_size(
    given: Option<&str>,
    memory: u64,
    shards: usize,
) -> Result<u64, InvalidValue> {
    let Some(bytes) = given.map(parse_size).transpose()? else {
        return Ok(((128 << 20) / shards.clamp(1, 8) as u64).min(memory / 4));
    };
    if bytes == 0 || (64 << 10..=1 << 30).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(invalid!("expected 0, or 64K to 1G, found {bytes} bytes"))
    }
}

/// The option that gives a broker at least `bytes`.
fn option_for(bytes: u64) -> String {
    format!("--memory {}M", bytes.div_ceil(1 << 20))
}

/// Checks that `memory` bytes fit into the `limit` of the machine or the control group. The cache
/// will fill them, and then the kernel would kill the process without a message.
///
/// # Errors
/// They do not fit. The text names the figures that would.
pub fn check_machine(memory: u64, limit: u64) -> Result<(), InvalidValue> {
    let alternative = match limit.saturating_sub(PROCESS_MEMORY_MIN) {
        available if available >= memory => return Ok(()),
        available if available < MEMORY_PER_SHARD_MIN => String::new(),
        available => format!(", or give at most --memory {}M", available >> 20),
    };
    let memory_mib = memory.div_ceil(1 << 20);
    let process_mib = PROCESS_MEMORY_MIN >> 20;
    Err(invalid!(
        "{memory_mib} MiB, and {process_mib} MiB for the program itself, do not fit into the {} \
         MiB of this machine or container. Raise its memory limit to at least {} MiB{alternative}",
        limit >> 20,
        memory_mib + process_mib
    ))
}

/// Divides `memory` bytes among the shards.
pub(crate) fn per_shard(memory: u64, shards: usize) -> Result<u64, InvalidValue> {
    let alternative = match memory / MEMORY_PER_SHARD_MIN {
        fitting if fitting >= shards as u64 => return Ok(memory / shards as u64),
        0 => String::new(),
        fitting => format!(", or --shards {fitting}"),
    };
    Err(invalid!(
        "{} MiB is too little, because each shard needs {} MiB. Give {}{alternative}",
        memory >> 20,
        MEMORY_PER_SHARD_MIN >> 20,
        option_for(MEMORY_PER_SHARD_MIN * shards as u64)
    ))
}

/// Warns of the static settings that ask for more than the memory.
pub(crate) fn check_settings(
    sources: &ConfigInputs,
    defaults: &BrokerDefaults,
    memory: u64,
    shards: usize,
    report: &mut ConfigReport,
) {
    const BATCH: &str = "message.max.bytes";
    const WINDOW: &str = "replica.fetch.response.max.bytes";
    // A batch takes twice its size on its way through a broker.
    let needed = 2 * defaults.number(BATCH).min(defaults.socket_request_max_bytes.into()) as u64;
    if needed > memory
        && let Some(given) = sources.setting(BATCH)
    {
        let why = format!(
            "the largest batches that this permits would make the broker exceed its memory for a \
             moment. If producers send such batches, give {}",
            option_for(needed)
        );
        report.warn(given.origin, why);
    }
    let windows = WINDOW_MEMORY_SHARE * shards as u64;
    let needed = defaults.number(WINDOW) as u64 * windows;
    if let Some(given) = sources.setting(WINDOW).filter(|_| needed > memory) {
        let why = format!(
            "the memory limits this setting to {}. Its full value needs {}",
            memory / windows,
            option_for(needed)
        );
        report.warn(given.origin, why);
    }
}
