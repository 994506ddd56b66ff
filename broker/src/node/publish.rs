//! Applies the metadata that the controller publishes to one shard: logs are opened, reconfigured
//! and removed, and coordinators are told.
//!
//! Invariant: an image counts as applied when every log that it adds is open (or known to be
//! unusable) and the name of every log that it drops is free.

use std::sync::Arc;

use ringlog_machines::coordinator::Kind;
use ringlog_machines::metadata::{Image, TopicImage, no_effect, placement};
use ringlog_machines::partition::{TopicName, TopicPartition};
use ringlog_machines::slab::Key;
use ringlog_machines::topics::Place;
use ringlog_wire::Uuid;

use crate::node::context::Context;
use crate::node::coordinators::Coordinators;
use crate::node::logs::checkpoints::Checkpoints;
use crate::node::logs::lifecycle::Lifecycle;
use crate::node::message::Message;

/// How far the shard is with the latest image.
#[derive(Default)]
pub struct Publisher {
    /// The controller has not been told yet that it is applied.
    is_applying: bool,
}

impl Publisher {
    /// At the start: places every topic's partitions.
    pub fn start(cx: &mut Context<'_>) {
        for topic in Arc::clone(&cx.world.image).topics.values() {
            add_topic(cx, topic);
        }
    }

    /// The cluster's metadata has changed.
    pub fn apply(
        &mut self,
        cx: &mut Context<'_>,
        image: Arc<Image>,
        lifecycle: &mut Lifecycle,
        checkpoints: &mut Checkpoints,
        coordinators: &mut Coordinators,
    ) {
        let old = std::mem::replace(&mut cx.world.image, Arc::clone(&image));
        let gone: Vec<_> = cx.world.topics.ids().filter(|id| image.topic(*id).is_none()).collect();
        let named = |id: &Uuid| cx.world.topics.with_id(*id).map(|topic| Arc::clone(&topic.name));
        let names: Vec<_> = gone.iter().filter_map(named).collect();
        for id in gone {
            lifecycle.drop_topic(cx, id);
        }
        coordinators.note_topics_version(&old, &image);
        if !names.is_empty() {
            if cx.world.shard == 0 {
                checkpoints.forget_deleted(cx);
            }
            coordinators.topics_deleted(cx, &names);
        }
        for topic in image.topics.values() {
            // Images share what they have in common.
            if old.topic(topic.id).is_some_and(|known| Arc::ptr_eq(known, topic)) {
                continue;
            }
            for of in add_topic(cx, topic) {
                lifecycle.create(cx, of);
            }
        }
        refresh_partitions(cx, &old);
        // These concern the whole process, so one shard does them.
        if cx.world.shard == 0 {
            cx.shared.connections.reconfigure(cx.world.surroundings());
            no_effect::warnings(&old, &image).iter().for_each(|line| tracing::warn!("{line}"));
        }
        self.is_applying = true;
    }

    /// Tells the controller once the latest image is applied.
    pub fn report(
        &mut self,
        cx: &mut Context<'_>,
        lifecycle: &Lifecycle,
        checkpoints: &Checkpoints,
    ) {
        if self.is_applying && lifecycle.is_settled() && !checkpoints.names_deleted() {
            self.is_applying = false;
            cx.post(0, Message::Applied { offset: cx.world.image.applied.offset });
        }
    }

    /// Whether the latest image is not applied yet.
    pub fn is_applying(&self) -> bool {
        self.is_applying
    }
}

/// Adds a topic or its new partitions; says which of them are this shard's.
fn add_topic(cx: &mut Context<'_>, topic: &TopicImage) -> Vec<TopicPartition> {
    let shards = cx.shared.config.shards;
    let name = TopicName { name: (&*topic.name).into(), id: topic.id };
    let entry = cx.world.topics.add(Arc::new(name));
    let mut own = Vec::new();
    for index in entry.places.len() as i32..topic.partitions.len() as i32 {
        let home = placement::shard_of(topic.id, index, shards);
        entry.places.push(match home == cx.world.shard {
            true => Place::Opening,
            false => Place::Remote(home),
        });
        if home == cx.world.shard {
            own.push(TopicPartition { topic: topic.id, index });
        }
    }
    own
}

/// Open partitions of what the image changed work by it from now on.
fn refresh_partitions(cx: &mut Context<'_>, old: &Image) {
    let image = Arc::clone(&cx.world.image);
    let node_id = cx.shared.config.node_id;
    let mut changed = image.difference(old, node_id);
    if !changed.is_empty() || image.topics.len() < old.topics.len() {
        // Their durability follows that of all others.
        let coordinators = [Kind::Groups, Kind::Transactions].map(Kind::topic);
        changed.extend(coordinators.iter().filter_map(|name| image.topic_ids.get(*name)));
    }
    for id in changed {
        refresh_topic(cx, id);
    }
}

fn refresh_topic(cx: &mut Context<'_>, id: Uuid) {
    let Some(topic) = cx.world.topics.with_id(id).map(Arc::clone) else { return };
    let slots = topic.places.iter().filter_map(|place| match place {
        Place::Open(slot) => Some(*slot),
        _ => None,
    });
    let slots: Vec<Key> = slots.collect();
    if slots.is_empty() {
        return;
    }
    let (rules, config) = cx.world.settings_of(&topic.name.name);
    for slot in slots {
        let Some(of) = cx.logs.get(slot).map(|hosted| hosted.of) else { continue };
        let epoch = cx.world.leader_epoch(of.topic, of.index);
        if let Some(hosted) = cx.logs.get_mut(slot) {
            hosted.partition.reconfigure(epoch, rules, config.clone());
        }
        // A weaker durability may acknowledge what waits, a stronger one wants a flush.
        cx.logs.touch(slot);
    }
}
