//! The configuration of tiered storage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_bucket::BucketStore;
use ringlog_metadata::config_value::is_true;
use ringlog_metadata::tiering::{PLUGIN_PREFIX, SYSTEM_ENABLE, is_for_encryption};

use crate::origin::ConfigReport;
use crate::sources;
use crate::sources::ConfigInputs;

/// The broker setting that stands for `--remote-storage` in a properties file.
const URL_SETTING: &str = "ringlog.remote.storage";

/// The configuration of tiered storage. Only tests change the sizes.
#[derive(Clone, Debug)]
pub struct TierConfig {
    /// The bucket, if the broker has one.
    pub store: Option<Arc<dyn BucketStore>>,
    /// The value of `--remote-storage`, for messages. It is empty without a bucket.
    pub url: String,
    /// The most bytes that one put of an upload carries, unless a batch is larger.
    pub part_bytes: usize,
    /// How many entries a page of a manifest has.
    pub page_segments: usize,
}

impl TierConfig {
    /// The number of file descriptors to reserve for requests to the bucket.
    pub fn descriptors(&self) -> u64 {
        if self.store.is_some() { ringlog_bucket::REQUESTS_MAX as u64 } else { 0 }
    }
}

impl Default for TierConfig {
    fn default() -> TierConfig {
        TierConfig { store: None, url: String::new(), part_bytes: 8 << 20, page_segments: 256 }
    }
}

/// Opens the store, and notes in `statics` that topics may be tiered.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    is_broker: bool,
    statics: &mut BTreeMap<String, String>,
    report: &mut ConfigReport,
) -> TierConfig {
    let setting = sources.setting(URL_SETTING);
    let enable = sources.setting(SYSTEM_ENABLE);
    let option = sources.option("--remote-storage", sources.flags.remote_storage.as_ref());
    let option = option.filter(|option| sources::overrides(option, setting.as_ref(), report));
    let Some(url) = option.or(setting).filter(|url| !url.value.is_empty()) else {
        if let Some(enable) = enable.filter(|enable| is_broker && is_true(&enable.value)) {
            let why = "this broker has no --remote-storage, so its replicas of tiered topics stay \
                       offline";
            report.warn(enable.origin, why);
        }
        return TierConfig::default();
    };
    if let Some(enable) = enable.filter(|enable| !is_true(&enable.value)) {
        let why = format!("this conflicts with {}. Remove one of them", url.origin);
        report.problem(enable.origin, why);
    }
    refuse_encryption(sources, report);
    statics.insert(SYSTEM_ENABLE.into(), "true".into());
    statics.insert(URL_SETTING.into(), url.value.clone());
    // A node that is only a controller sends no request, so it needs no credentials.
    let store = is_broker.then(|| ringlog_bucket::open(&url.value, &sources.variables));
    let store = store.and_then(|store| report.check(&url.origin, store));
    TierConfig { store, url: url.value, ..TierConfig::default() }
}

/// Refuses the settings with which Kafka's plugin for tiered storage would encrypt its objects.
fn refuse_encryption(sources: &ConfigInputs, report: &mut ConfigReport) {
    let chosen = sources.setting("remote.log.storage.manager.impl.prefix");
    let prefix = chosen.as_ref().map_or(PLUGIN_PREFIX, |it| it.value.as_str());
    let names: BTreeSet<&str> = sources.settings.iter().map(|it| it.name.as_str()).collect();
    let names = names.into_iter().filter(|name| is_for_encryption(prefix, name));
    for given in names.filter_map(|name| sources.setting(name)) {
        if !["", "false", "none"].contains(&given.value.trim().to_lowercase().as_str()) {
            let why = "Ringlog does not encrypt the objects that it writes to the bucket. Turn on \
                       the bucket's own encryption, and then remove this setting";
            report.problem(given.origin, why);
        }
    }
}
