//! Commits a consumer's offsets at an interval, as `enable.auto.commit` does.

use mio::Token;
use ringlog_wire::api::find_coordinator::KEY_GROUP;
use ringlog_wire::api::offset_commit::{
    API, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use ringlog_wire::message::Message;

use super::reader::PartitionReader;
use crate::error::Error;
use crate::measure::meter::{MILLISECOND, Nanos};
use crate::net::SocketReadiness;
use crate::net::dialer::DialTarget;
use crate::net::link::BrokerLink;
use crate::worker::WorkerContext;

/// A consumer's connection to its group's coordinator.
pub struct OffsetCommitter {
    pub link: BrokerLink,
    group: String,
    interval: Nanos,
    due_at: Nanos,
}

impl OffsetCommitter {
    /// Connects to the coordinator of `group`, unless the run makes no commits.
    pub fn open(
        cx: &WorkerContext<'_>,
        token: Token,
        group: &str,
    ) -> Result<Option<OffsetCommitter>, Error> {
        let interval = Nanos::from(cx.options.consuming.commit_ms) * MILLISECOND;
        if interval == 0 {
            return Ok(None);
        }
        let target = DialTarget::Coordinator { key_type: KEY_GROUP, key: group.into() };
        let mut link = BrokerLink::new(token, target, &[API]);
        link.connect_now(cx)?;
        Ok(Some(OffsetCommitter {
            link,
            group: group.into(),
            interval,
            due_at: fastrand::u64(..interval),
        }))
    }

    /// Commits the positions of `readers` if it is time. The next commit replaces a failed one.
    pub fn step(&mut self, cx: &mut WorkerContext<'_>, readers: &[PartitionReader]) {
        self.link.take_loss();
        if cx.now < self.due_at {
            cx.wake_at(self.due_at);
        } else if self.link.waits_since().is_none() && self.link.can_send(cx) {
            let topics = cx.cluster.by_topic(readers, |it| it.partition).map(|(topic, own)| {
                let partitions = own.iter().map(|reader| OffsetCommitRequestPartition {
                    partition_index: topic.index(reader.partition),
                    committed_offset: reader.position,
                    ..Default::default()
                });
                let name = topic.name.clone();
                let partitions = partitions.collect();
                OffsetCommitRequestTopic { name, topic_id: topic.id, partitions }
            });
            let group_id = self.group.clone();
            let topics = topics.collect();
            let request = OffsetCommitRequest { group_id, topics, ..Default::default() };
            self.link.send(cx.instant, &API, |version, out| request.write(version, out));
            self.due_at = cx.now + self.interval;
        }
        self.link.flush(cx);
    }

    /// Handles an event of the link.
    pub fn receive(
        &mut self,
        cx: &mut WorkerContext<'_>,
        ready: SocketReadiness,
    ) -> Result<(), Error> {
        let mut error = None;
        self.link.receive(cx, ready, |cx, sent, body| {
            error = OffsetCommitResponse::read(sent.version, body)?.errors().pop();
            cx.counts.offset_commits += u64::from(error.is_none());
            Ok(())
        })?;
        error.map_or(Ok(()), |code| self.link.refused(cx, &format!("group {}", self.group), code))
    }
}
