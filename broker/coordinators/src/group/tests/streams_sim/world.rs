//! The cluster's topics and settings, and the applications that the threads run.

use ringlog_metadata::group_config::StreamsSettings;
use ringlog_simulation::Random;
use ringlog_wire::api::streams_group_heartbeat::{Subtopology, TopicInfo, Topology};

use super::{HEARTBEAT_MS, SESSION_MS};
use crate::group::tests::TestTopics;

pub const SOURCES: [&str; 2] = ["a", "b"];
pub const TOPICS: [&str; 5] = ["a", "b", "shuffled", "log0", "log1"];

/// A cluster without topics, and with random settings.
pub fn new(random: &mut Random) -> TestTopics {
    let mut topics = TestTopics::default();
    topics.streams = StreamsSettings {
        session_timeout_ms: SESSION_MS as i32,
        heartbeat_interval_ms: HEARTBEAT_MS as i32,
        assignment_interval_ms: random.pick(&[0, 1_000]),
        initial_rebalance_delay_ms: random.pick(&[0, 3_000]),
        max_size: random.pick(&[4, 200, 200]),
        num_standby_replicas: random.index(3),
    };
    topics
}

/// A subtopology. Its id is its position in the application.
pub struct Part {
    sources: &'static [&'static str],
    /// The repartition topic that the previous subtopology writes and this one reads.
    shuffled: Option<&'static str>,
    pub changelog: Option<&'static str>,
}

impl Part {
    pub fn inputs(&self) -> impl Iterator<Item = &'static str> {
        self.sources.iter().copied().chain(self.shuffled)
    }
}

const SHAPES: [&[Part]; 3] = [
    &[
        Part { sources: &["a", "b"], shuffled: None, changelog: Some("log0") },
        Part { sources: &[], shuffled: Some("shuffled"), changelog: Some("log1") },
    ],
    &[
        Part { sources: &["a"], shuffled: None, changelog: None },
        Part { sources: &["b"], shuffled: None, changelog: Some("log1") },
    ],
    &[Part { sources: &["a", "b"], shuffled: None, changelog: Some("log0") }],
];

/// A version of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct App {
    shape: usize,
    pub epoch: i32,
}

impl App {
    pub fn random(random: &mut Random) -> App {
        App { shape: random.index(SHAPES.len()), epoch: random.below(2) as i32 }
    }

    pub fn parts(self) -> &'static [Part] {
        SHAPES[self.shape]
    }

    /// Whether a group with the `stored` topology must refuse a thread of this application.
    pub fn contradicts(self, stored: App) -> bool {
        self != stored && self.epoch >= stored.epoch
    }

    /// The number of tasks that a subtopology should have.
    pub fn tasks(self, subtopology: usize, world: &TestTopics) -> i32 {
        let part = &self.parts()[subtopology];
        match part.shuffled {
            Some(_) => self.tasks(subtopology - 1, world),
            None => {
                part.sources.iter().filter_map(|name| world.partitions(name)).max().unwrap_or(0)
            }
        }
    }

    /// The internal topics, with the partition counts that they should have.
    pub fn internal_topics(self, world: &TestTopics) -> Vec<(&'static str, i32)> {
        let mut topics = Vec::new();
        for (subtopology, part) in self.parts().iter().enumerate() {
            let names = part.shuffled.into_iter().chain(part.changelog);
            topics.extend(names.map(|name| (name, self.tasks(subtopology, world))));
        }
        topics
    }

    pub fn topology(self) -> Topology {
        let internal = |name: Option<&str>| {
            Vec::from_iter(name.map(|name| TopicInfo { name: name.into(), ..Default::default() }))
        };
        let subtopologies = self.parts().iter().enumerate().map(|(id, part)| {
            let sink = self.parts().get(id + 1).and_then(|next| next.shuffled);
            Subtopology {
                subtopology_id: id.to_string(),
                source_topics: part.sources.iter().map(|name| (*name).to_owned()).collect(),
                repartition_sink_topics: Vec::from_iter(sink.map(str::to_owned)),
                repartition_source_topics: internal(part.shuffled),
                state_changelog_topics: internal(part.changelog),
                ..Default::default()
            }
        });
        Topology { epoch: self.epoch, subtopologies: subtopologies.collect() }
    }
}
