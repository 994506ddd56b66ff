//! Decides which changes an agent asks the controller for. Nothing here does I/O.

use std::collections::BTreeMap;

use ringlog_metadata::mirror::{
    FOLLOWED_SETTINGS, MirrorChange, TopicOfSource, TopicPhase, TopicProgress, followed_settings,
};

use crate::status::{MirrorStatus, TopicStatus};

/// The time at which a topic was complete is saved after 1/8 of its `delete.retention.ms`. A new
/// leader so loses little of the time for which it may be behind.
const SAVES_PER_RETENTION: i64 = 8;
/// The limits of that interval, in milliseconds. Each save is a record of the metadata log.
const SAVE_INTERVAL_MS_MIN: i64 = 5000;
const SAVE_INTERVAL_MS_MAX: i64 = 3_600_000;

/// The changes that make the sealed topics writable. They need no source.
pub fn finish_sealed(status: &MirrorStatus) -> Vec<MirrorChange> {
    let sealing = status.topics_in(TopicPhase::Sealing).map(|(_, topic)| topic);
    let sealed = sealing.filter(|topic| topic.all_report(|report| report.is_sealed));
    sealed.map(|topic| MirrorChange::Finish(topic.entry.id.clone())).collect()
}

/// The changes that save what the leaders have reached, for their successors.
pub fn save_progress(status: &MirrorStatus) -> Vec<MirrorChange> {
    let copying = status.topics.values().filter(|topic| topic.phase().copies());
    let progress = copying.clone().filter_map(progress_of).map(MirrorChange::Progress);
    copying.filter_map(new_divergence).chain(progress).collect()
}

fn new_divergence(topic: &TopicStatus) -> Option<MirrorChange> {
    let unsaved = topic.reports().filter(|it| topic.entry.state.divergence(it.partition).is_none());
    let partitions =
        BTreeMap::from_iter(unsaved.filter_map(|it| Some((it.partition, it.unsaved_divergence?))));
    let id = topic.entry.id.clone();
    (!partitions.is_empty()).then_some(MirrorChange::Diverged { id, partitions })
}

fn progress_of(topic: &TopicStatus) -> Option<TopicProgress> {
    let state = &topic.entry.state;
    let is_attached = topic.all_report(|report| report.is_attached);
    let begun = if is_attached { topic.partitions.len() as i32 } else { state.begun };
    let has_skipped = is_attached && state.skips_lost;

    let saved = state.complete_at;
    let interval_ms = (saved.delete_retention_ms / SAVES_PER_RETENTION)
        .clamp(SAVE_INTERVAL_MS_MIN, SAVE_INTERVAL_MS_MAX);
    // `None` is less than every time, so one partition that was never complete decides.
    let times = topic.partitions.iter().map(|report| report.as_ref()?.complete_at_ms);
    let complete_at_ms = times.min().flatten().filter(|at_ms| at_ms - saved.time_ms >= interval_ms);

    let is_news = begun > state.begun || has_skipped || complete_at_ms.is_some();
    is_news.then(|| TopicProgress {
        id: topic.entry.id.clone(),
        begun,
        has_skipped,
        complete_at_ms,
    })
}

/// Whether the controller has to learn of a topic of the source that the mirror's pattern matches.
pub fn must_follow(status: &MirrorStatus, source: &TopicOfSource) -> bool {
    let Some(topic) = status.topics.get(&source.name) else {
        return !status.mirror.is_ending || status.is_draining();
    };
    let has_changed = source.epochs.len() > topic.partitions.len()
        || (source.settings.is_some() && !has_settings_of(topic, source));
    has_changed && topic.phase().copies() && is_same_topic(topic, source)
}

/// Whether a copy has the settings of its source, and none that the source has lost. Only a limit
/// for flushes stays.
fn has_settings_of(topic: &TopicStatus, source: &TopicOfSource) -> bool {
    let wanted = followed_settings(source.settings.as_ref());
    let present = &topic.entry.settings;
    let mut names = FOLLOWED_SETTINGS.into_iter().chain(wanted.keys().map(String::as_str));
    names.all(|name| present.get(name) == wanted.get(name))
}

/// Whether a planned promotion has to wait until this topic of the source is followed. That of the
/// whole mirror also waits for a topic that has no copy yet, because none is made afterwards.
pub fn is_awaited(status: &MirrorStatus, topic: &str) -> bool {
    match status.topics.get(topic) {
        Some(topic) => topic.phase() == TopicPhase::Draining,
        None => status.mirror.is_ending && status.is_draining(),
    }
}

/// Whether the source still has the topic of which this is a copy. The settings of a topic that was
/// created again must not delete the old topic's records.
pub fn is_same_topic(topic: &TopicStatus, source: &TopicOfSource) -> bool {
    match &topic.entry.state.source_id {
        Some(id) => source.id.as_ref() == Some(id),
        // Without ids, only the leaders can tell.
        None => topic.reports().all(|report| report.is_attached),
    }
}
