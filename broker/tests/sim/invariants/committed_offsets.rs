//! OffsetFetch returns an offset that the group committed for this partition and that no later
//! commit is known to have replaced. A commit without a response may take effect at any time.

use super::atomicity;
use crate::history::{History, OffsetCommit};

pub fn check(history: &History) {
    let committed = atomicity::committed(history);
    let done_at = |commit: &OffsetCommit| {
        commit.acknowledged.or_else(|| committed.get(&commit.transaction?).copied())
    };
    for fetched in &history.fetched_offsets {
        let group = fetched.group;
        let partition = fetched.partition;
        let at = &fetched.span;
        let is_own = |commit: &OffsetCommit| (commit.group, commit.partition) == (group, partition);
        if let Some(offset) = fetched.commit {
            let was_requested = |id: usize| {
                history.transactions[id].commit_requested.is_some_and(|it| it <= at.end)
                    || history.may_have_lost(at.end)
            };
            let commit = history.commits.get(offset).filter(|it| is_own(it));
            assert!(
                commit.is_some_and(|it| it.transaction.is_none_or(was_requested)),
                "committed_offsets: {group} has {offset} for {partition:?} at {at:?}, which it did \
                 not commit"
            );
            if commit.and_then(done_at).is_none() {
                continue;
            }
        }
        // Offsets are deleted with their topic, possibly before every shard knows of the deletion.
        if fetched.commit.is_none() && history.topics[&partition.topic_id].delete_requested {
            continue;
        }
        let is_binding = |commit: &OffsetCommit| {
            is_own(commit)
                && done_at(commit).is_some_and(|done| done <= at.start)
                && !history.may_lose(commit.sent..at.end)
                // After an allowed loss, a coordinator may issue the same epoch twice. The commit
                // may then join the forgotten transaction, which never gets a marker.
                && !(commit.transaction.is_some() && history.may_have_lost(commit.sent))
        };
        let found = fetched.commit;
        let latest = history.commits.iter().rposition(is_binding);
        // Only a coordinator that knows of the group's transactions proves that it still leads.
        let is_transactional = found.is_some_and(|it| history.commits[it].transaction.is_some());
        assert!(
            found >= latest || fetched.may_be_stale && !is_transactional,
            "committed_offsets: {group} has {found:?} for {partition:?} at {at:?}, not {latest:?}"
        );
    }
}
