//! The rights that requests need. The registry has no ACLs of its own.

use std::fmt;

/// A right on the named topic, or on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistryRight<'a> {
    /// Read or Write on the topic, to see its schemas.
    Read(&'a str),
    /// Write on the topic, to register schemas.
    Write(&'a str),
    /// Delete on the topic, to delete schemas.
    Delete(&'a str),
    /// AlterConfigs on the topic, to change a subject's configuration or mode.
    Configure(&'a str),
    /// AlterConfigs on the cluster, to change the global configuration or mode, or to choose an id.
    ConfigureCluster,
}

impl fmt::Display for RegistryRight<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(topic) => write!(formatter, "Read or Write on the topic '{topic}'"),
            Self::Write(topic) => write!(formatter, "Write on the topic '{topic}'"),
            Self::Delete(topic) => write!(formatter, "Delete on the topic '{topic}'"),
            Self::Configure(topic) => write!(formatter, "AlterConfigs on the topic '{topic}'"),
            Self::ConfigureCluster => write!(formatter, "AlterConfigs on the cluster"),
        }
    }
}

/// The topic whose ACLs apply to a subject.
pub fn topic_of(subject: &str) -> &str {
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).unwrap_or(subject)
}
