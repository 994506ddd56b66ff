//! A topic change that was acknowledged or seen in metadata is never lost, at any durability.

use crate::history::History;

pub fn check(history: &History) {
    for (id, topic) in &history.topics {
        let found = history.final_partitions.iter().filter(|it| it.topic_id == *id).count() as i32;
        if topic.delete_acknowledged {
            assert!(found == 0, "topics: the deleted topic {id} is back");
        } else if !topic.delete_requested {
            let expected = topic.partitions;
            assert!(found == expected, "topics: {id} has {found} of its {expected} partitions");
        }
    }
}
