//! The rights that requests need. The registry has no ACLs of its own.

use std::fmt;

/// Who has sent a request.
#[derive(Clone, Copy)]
pub struct RegistryUser<'a> {
    /// The principal, if the broker tells its users apart. Each has a floor in a full registry.
    pub principal: Option<&'a str>,
    /// Whether the user has a right.
    pub allows: &'a dyn Fn(RegistryRight<'_>) -> bool,
    /// Sentences that explain why the user may lack a right to make changes, or nothing.
    pub advice: &'a str,
}

/// A right on the [topic](topic_of) of the named subject, or on the cluster.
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
        let (operation, subject) = match self {
            Self::Read(subject) => ("Read or Write", subject),
            Self::Write(subject) => ("Write", subject),
            Self::Delete(subject) => ("Delete", subject),
            Self::Configure(subject) => ("AlterConfigs", subject),
            Self::ConfigureCluster => return write!(formatter, "AlterConfigs on the cluster"),
        };
        write!(formatter, "{operation} on the topic '{}'", topic_of(subject))
    }
}

/// The topics whose ACLs apply to a subject. A name such as `acme-common.Money` need not come from
/// a topic, so the ACLs on the whole name count too.
pub fn topics_of(subject: &str) -> [&str; 2] {
    let topic = topic_of(subject);
    [topic, if subject.ends_with("-key") || subject.ends_with("-value") { topic } else { subject }]
}

/// The topic that a subject belongs to. It is `T` for `T-key`, `T-value` and `T-shop.Row`, which
/// are the subjects of `TopicNameStrategy` and `TopicRecordNameStrategy`. Otherwise it is the
/// subject.
pub fn topic_of(subject: &str) -> &str {
    match subject.rsplit_once('-') {
        Some((topic, "key" | "value")) => topic,
        Some((topic, name)) if is_type_name(name) => topic,
        _ => subject,
    }
}

/// Whether a name looks like `shop.Row` or `Row`, and neither like `archive` nor like
/// `types.proto`.
fn is_type_name(name: &str) -> bool {
    let is_identifier = name.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '.'));
    is_identifier
        && match name.rsplit_once('.') {
            Some((_, last)) => !matches!(last, "proto" | "json" | "avsc"),
            None => name.starts_with(char::is_uppercase),
        }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_subject_belongs_to_the_topic_that_a_serializer_has_named_it_after() {
        for subject in ["eu-a-key", "eu-a-value", "eu-a-shop.Row", "eu-a-shop.row", "eu-a-Row"] {
            assert_eq!(super::topic_of(subject), "eu-a");
        }
        for subject in ["shop.Row", "eu-archive", "eu-types.proto", "eu-v1/Row.Types", "a-"] {
            assert_eq!(super::topic_of(subject), subject);
        }
    }
}
