//! A log begins at 0, or no later than DeleteRecords asked for. In particular a topic does not
//! inherit the log start of an earlier topic of the same name.

use crate::history::{History, RecordDeletion};

pub fn check(history: &History) {
    for (partition, reads) in &history.reads {
        let applies = |it: &&RecordDeletion| match it.is_topic_certain {
            true => it.partition == *partition,
            false => (it.partition.topic, it.partition.index) == (partition.topic, partition.index),
        };
        let asked = history.record_deletions.iter().filter(applies).map(|it| it.before).max();
        for read in reads {
            let (start, at) = (read.log_start, &read.span);
            assert!(
                start <= asked.unwrap_or(0),
                "log_start: {partition:?} begins at {start} at {at:?}; deleted before: {asked:?}"
            );
        }
    }
}
