//! Has the controller create the mirror's topics, and give them the source's partitions and
//! settings.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_client::{Admin, ErrorKind, Result, now};
use ringlog_metadata::mirror::{Difference, DifferenceKind, MirrorChange, TopicOfSource};

use crate::node::OwnCluster;
use crate::settings::{self, SourceSettings};
use crate::source::{self, SourceTopics, explain};
use crate::status::MirrorStatus;
use crate::{cluster, plan};

/// How often the settings of all topics are read.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(10);
/// How long a topic that the controller has refused is left alone. Each attempt is an audit line.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct TopicFollower {
    /// The source's settings by topic, and when all of them were last read.
    settings: BTreeMap<String, SourceSettings>,
    settings_read_at: Option<Instant>,
    /// The topics that the controller has refused, each with the reason and the time.
    refusals: BTreeMap<String, (String, Instant)>,
}

impl TopicFollower {
    /// Makes the next round read all settings, and try all refused topics again.
    pub fn forget(&mut self) {
        *self = TopicFollower::default();
    }

    /// Reads the settings of the new topics, and those of all if they are old or must be `fresh`.
    pub fn read_settings(
        &mut self,
        source: &mut Admin,
        status: &MirrorStatus,
        topics: &BTreeMap<String, TopicOfSource>,
        is_fresh_needed: bool,
    ) -> Result<()> {
        if is_fresh_needed || self.settings_read_at.is_none_or(|at| now() - at >= SETTINGS_INTERVAL)
        {
            self.settings.clear();
            self.settings_read_at = Some(now());
        }
        // A topic that is copied anew may have had a predecessor with other settings.
        self.settings.retain(|name, _| status.topics.contains_key(name));
        let unknown = topics.keys().filter(|name| !self.settings.contains_key(*name));
        let unknown = Vec::from_iter(unknown.map(String::as_str));
        if unknown.is_empty() {
            return Ok(());
        }
        let mut read = settings::read(source, &unknown).map_err(explain)?;
        // The settings were asked for by name. Those of a topic that was created again meanwhile
        // must not reach the old topic's copy.
        let after = source::topics(source, |name| read.contains_key(name)).map_err(explain)?;
        read.retain(|name, _| after.topics.get(name).is_some_and(|it| it.id == topics[name].id));
        self.settings.extend(read);
        Ok(())
    }

    /// Tells the controller of the topics that were `found`. Returns how they have differed.
    pub fn follow(
        &mut self,
        own: &mut OwnCluster,
        status: &MirrorStatus,
        found: &SourceTopics,
    ) -> Result<Vec<Difference>> {
        self.refusals.retain(|_, (_, at)| now() - *at < REFUSAL_PAUSE);
        let mut differences = Vec::new();
        if found.topics.is_empty() && found.unavailable.is_empty() && status.topics.is_empty() {
            let text = "no topic matches --topics, among those that the login may describe";
            differences.push(Difference::lasting(text));
        }
        let is_copying = |name: &str| status.topics.get(name).is_none_or(|it| it.phase().copies());
        for name in found.unavailable.iter().filter(|name| is_copying(name)) {
            let text = format!("topic {name} is not available in the source");
            differences
                .push(without_copy(Difference::passing(text), status, name).in_topics([name]));
        }
        for (name, topic) in found.topics.iter().filter(|(name, _)| is_copying(name)) {
            let of_topic = self.follow_topic(own, status, &found.cluster_id, topic.clone())?;
            differences.extend(of_topic.into_iter().map(|difference| difference.in_topics([name])));
        }
        Ok(differences)
    }

    /// Tells the controller which settings are only defaults, where just that has changed. This is
    /// no difference, and matters only after a promotion.
    pub fn save_defaults(
        &mut self,
        own: &mut OwnCluster,
        status: &MirrorStatus,
        found: &SourceTopics,
    ) -> Result<()> {
        for (name, topic) in status.topics.iter().filter(|(_, topic)| topic.phase().copies()) {
            let (Some(source), Some(settings)) = (found.topics.get(name), self.settings.get(name))
            else {
                continue;
            };
            let mut source = source.clone();
            take_settings(&mut source, settings);
            let has_changed =
                source.settings.is_some() && source.defaults != topic.entry.state.defaults;
            if has_changed && plan::is_same_topic(topic, &source) {
                self.tell_controller(own, &status.name, &found.cluster_id, source)?;
            }
        }
        Ok(())
    }

    fn follow_topic(
        &mut self,
        own: &mut OwnCluster,
        status: &MirrorStatus,
        cluster_id: &str,
        mut topic: TopicOfSource,
    ) -> Result<Vec<Difference>> {
        let name = &topic.name.clone();
        // The image may be newer than the status, and have the mirror's own new topic.
        let image = own.image()?;
        let is_own = image.mirror_topic(name).is_some_and(|state| state.mirror == status.name);
        if image.topic_named(name).is_some() && !is_own {
            let text = format!(
                "topic {name} is not copied, because this cluster has a topic of that name. To \
                 copy it, run `ringlog topic delete` here"
            );
            return Ok(vec![Difference::lasting(text).named(DifferenceKind::Topic, name)]);
        }
        let Some(settings) = self.settings.get(name) else {
            // Usually the topic is so new that a broker of the source does not know it yet.
            let text = format!("topic {name} has settings that cannot be read yet");
            return Ok(vec![without_copy(Difference::passing(text), status, name)]);
        };
        let mut differences = Vec::from_iter(take_settings(&mut topic, settings));
        if plan::must_follow(status, &topic) {
            let difference = match self.tell_controller(own, &status.name, cluster_id, topic)? {
                None => Difference::passing(format!("topic {name} has changed in the source")),
                Some(why) => {
                    Difference::lasting(format!("topic {name} does not follow the source: {why}"))
                }
            };
            differences.push(without_copy(difference, status, name));
        }
        Ok(differences)
    }

    /// Returns the controller's reason if it refuses.
    fn tell_controller(
        &mut self,
        own: &mut OwnCluster,
        mirror: &str,
        cluster_id: &str,
        topic: TopicOfSource,
    ) -> Result<Option<String>> {
        let name = topic.name.clone();
        if let Some((why, _)) = self.refusals.get(&name) {
            return Ok(Some(why.clone()));
        }
        let change = MirrorChange::Follow { cluster_id: cluster_id.into(), topic };
        match cluster::alter(own, mirror, &change) {
            Ok(()) => Ok(None),
            Err(error) if error.is_transient() => Err(error),
            Err(error) => {
                self.refusals.insert(name, (error.to_string(), now()));
                Ok(Some(error.to_string()))
            }
        }
    }
}

/// A promotion can leave out a topic that has no copy. One with a copy would become writable.
fn without_copy(difference: Difference, status: &MirrorStatus, name: &str) -> Difference {
    if status.topics.contains_key(name) {
        return difference;
    }
    difference.named(DifferenceKind::Topic, name)
}

/// Gives a topic its `settings`. Returns the difference if some of them are left out.
fn take_settings(topic: &mut TopicOfSource, settings: &SourceSettings) -> Option<Difference> {
    let name = &topic.name;
    let text = match settings {
        SourceSettings::Unreadable(error) => {
            let why = match error.kind {
                ErrorKind::NotAuthorized => "the login lacks DescribeConfigs on it".into(),
                _ => explain(error.clone()).reason,
            };
            format!(
                "the settings of topic {name} do not follow, because {why}. A new copy then \
                 compacts nothing, and keeps its records for ever after its promotion"
            )
        }
        SourceSettings::Known { values, defaults, invalid } => {
            topic.settings = Some(values.clone());
            topic.defaults.clone_from(defaults);
            if invalid.is_empty() {
                return None;
            }
            format!("topic {name} has values that are invalid here: {}", invalid.join(", "))
        }
    };
    Some(Difference::lasting(text).named(DifferenceKind::Settings, name))
}
