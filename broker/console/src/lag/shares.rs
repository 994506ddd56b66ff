//! Finds out how far share groups have come. They commit no offsets, so their progress is read from
//! the share coordinators, which know it also while a group has no members.

use std::collections::HashMap;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use ringlog_coordinators::group::{GroupSummary, TopicOffsets};
use ringlog_coordinators::share::state::ShareKey;
use ringlog_metadata::MetadataImage;
use ringlog_metrics::ShardQuery;
use ringlog_metrics::groups::GroupQuery;
use ringlog_shard::{ShardId, ShardSender};

/// The most share partitions in one question. Each becomes a call of its own.
const PARTITIONS_PER_QUESTION: usize = 200;
/// After this long without an answer, the remaining share partitions are not asked for.
const TIMEOUT: Duration = Duration::from_secs(3);

type Progress = HashMap<ShareKey, Option<i64>>;

/// The last known progress in each share partition. It stands in while a share coordinator does
/// not answer, so that a failover does not make the lag drop and reset an alert.
#[derive(Default)]
pub(super) struct ShareLagCache {
    known: Progress,
}

impl ShareLagCache {
    /// Adds the progress of the share groups to their `topics`. Returns the number of share
    /// partitions whose coordinator has not answered.
    pub(super) fn fill_in(
        &mut self,
        remote: &ShardSender<ShardQuery>,
        image: &MetadataImage,
        groups: &mut [GroupSummary],
    ) -> usize {
        let wanted: Vec<_> = groups.iter().flat_map(keys_of).collect();
        let mut found = ask(remote, &wanted);
        let unanswered = wanted.len() - found.len();
        for key in wanted {
            if let Some(earlier) = self.known.remove(&key) {
                found.entry(key).or_insert(earlier);
            }
        }
        self.known = found;
        for group in groups {
            let keys: Vec<_> = keys_of(group).collect();
            group.topics.extend(keys.chunk_by(|a, b| a.topic == b.topic).filter_map(|same| {
                let id = same[0].topic;
                let name = image.topic(same[0].topic)?.name.clone();
                let offset = |key: &ShareKey| Some((key.partition, (*self.known.get(key)?)?));
                let offsets: Vec<_> = same.iter().filter_map(offset).collect();
                (!offsets.is_empty()).then_some(TopicOffsets { name, id, offsets })
            }));
        }
        unanswered
    }
}

fn keys_of(group: &GroupSummary) -> impl Iterator<Item = ShareKey> {
    group.share_partitions.iter().map(|of| ShareKey {
        group: group.id.clone(),
        topic: of.topic,
        partition: of.index,
    })
}

/// Asks for one piece at a time, through each shard in turn.
fn ask(remote: &ShardSender<ShardQuery>, wanted: &[ShareKey]) -> Progress {
    let mut found = Progress::new();
    for (shard, piece) in
        (ShardId::all(remote.shards())).cycle().zip(wanted.chunks(PARTITIONS_PER_QUESTION))
    {
        let (to, responses) = channel();
        let query = GroupQuery::Shares(piece.to_vec(), to);
        remote.post(shard, ShardQuery::Groups(Box::new(query)));
        loop {
            match responses.recv_timeout(TIMEOUT) {
                Ok(response) => found.extend([response]),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => return found,
            }
        }
    }
    found
}
