//! The isolation level of a read, which partitions apply and the settings of share groups name.

/// Which records a reader wants to see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records below the high watermark.
    #[default]
    Uncommitted,
    /// Only records below the last stable offset, with the list of aborted transactions.
    Committed,
    /// For followers: everything that is durable here, replicated or not.
    Replica,
}

impl IsolationLevel {
    /// Converts a request's isolation level, in which 1 means read_committed.
    pub fn of(level: i8) -> IsolationLevel {
        if level == 1 { IsolationLevel::Committed } else { IsolationLevel::Uncommitted }
    }
}
