//! What a comparison of a mirror with its source can find.

use serde::{Deserialize, Serialize};

/// The kinds of things that an operator can leave out of a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// A topic that has no copy.
    Topic,
    /// The settings of a topic.
    Settings,
    /// The records of a topic that lie before the start of its copy.
    OldRecords,
    /// The last offsets of a topic, for which the source sends no records.
    LogEnd,
    /// A group's offsets.
    Group,
    /// A group's settings.
    GroupSettings,
    /// The groups that the source does not show to the mirror's login.
    HiddenGroups,
    /// The versions of a subject.
    Schema,
    /// The ACLs of a principal.
    Acl,
    /// A SCRAM user.
    User,
    /// The quotas of an entity.
    Quota,
}

impl DifferenceKind {
    const EACH: [DifferenceKind; 11] = [
        Self::Topic,
        Self::Settings,
        Self::OldRecords,
        Self::LogEnd,
        Self::Group,
        Self::GroupSettings,
        Self::HiddenGroups,
        Self::Schema,
        Self::Acl,
        Self::User,
        Self::Quota,
    ];

    /// The word before the name of one such thing, and the word for all of them.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Topic => ("topic", "topics"),
            Self::Settings => ("settings", "settings"),
            Self::OldRecords => ("old-records", "old-records"),
            Self::LogEnd => ("log-end", "log-ends"),
            Self::Group => ("group", "groups"),
            Self::GroupSettings => ("group-settings", "group-settings"),
            Self::HiddenGroups => ("hidden-groups", "hidden-groups"),
            Self::Schema => ("schema", "schemas"),
            Self::Acl => ("acl", "acls"),
            Self::User => ("user", "users"),
            Self::Quota => ("quota", "quotas"),
        }
    }

    /// The kind of a name such as `group:billing` or `acls`.
    pub fn of(name: &str) -> Option<DifferenceKind> {
        Self::EACH.into_iter().find(|kind| match name.split_once(':') {
            Some((word, _)) => word == kind.words().0,
            None => name == kind.words().1,
        })
    }
}

/// One way in which this cluster differs from the source. A fact that could not be read is one too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// What differs, and what to do. It may quote names that a stranger has chosen.
    pub text: String,
    /// The name by which a promotion can leave this out, if it can.
    pub name: Option<String>,
    /// The topics whose promotion this concerns. Without any, it concerns each promotion.
    pub topics: Vec<String>,
    /// Whether this ends by itself, at the latest when the applications have stopped.
    pub is_passing: bool,
}

impl Difference {
    /// A difference that stays until somebody acts.
    pub fn lasting(text: impl Into<String>) -> Difference {
        Difference { text: text.into(), name: None, topics: Vec::new(), is_passing: false }
    }

    /// A difference for which a promotion waits.
    pub fn passing(text: impl Into<String>) -> Difference {
        Difference { is_passing: true, ..Difference::lasting(text) }
    }

    /// Lets a promotion leave this out by the `name` of one thing.
    pub fn named(self, kind: DifferenceKind, name: &str) -> Difference {
        Difference { name: Some(format!("{}:{name}", kind.words().0)), ..self }
    }

    /// Lets a promotion leave this out only together with all things of its kind.
    pub fn of_all(self, kind: DifferenceKind) -> Difference {
        Difference { name: Some(kind.words().1.into()), ..self }
    }

    /// Limits this to the promotions of these topics.
    pub fn in_topics(self, topics: impl IntoIterator<Item = impl Into<String>>) -> Difference {
        Difference { topics: topics.into_iter().map(Into::into).collect(), ..self }
    }

    /// Whether one of the names in `left_out` covers this.
    pub fn is_left_out(&self, left_out: &[String]) -> bool {
        let Some(name) = &self.name else { return false };
        let all = DifferenceKind::of(name).map(|kind| kind.words().1);
        left_out.iter().any(|given| given == name || Some(given.as_str()) == all)
    }

    /// Whether this stands in the way of a promotion of the topics that `is_chosen` names.
    pub fn blocks(&self, is_chosen: impl Fn(&str) -> bool, left_out: &[String]) -> bool {
        let is_concerned = self.topics.is_empty() || self.topics.iter().any(|it| is_chosen(it));
        is_concerned && !self.is_left_out(left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_name_or_that_of_its_kind_leaves_a_difference_out() {
        let group = Difference::lasting("").named(DifferenceKind::Group, "a:b");
        let acls = Difference::lasting("").of_all(DifferenceKind::Acl);
        let hidden = Difference::lasting("").of_all(DifferenceKind::HiddenGroups);
        for (difference, given, expected) in [
            (&group, "group:a:b", true),
            (&group, "groups", true),
            (&group, "group:a", false),
            (&group, "topic:a:b", false),
            (&group, "hidden-groups", false),
            (&acls, "acls", true),
            (&acls, "acl:User:eve", false),
            (&hidden, "groups", false),
            (&Difference::lasting(""), "topics", false),
        ] {
            assert_eq!(difference.is_left_out(&[given.into()]), expected, "{given}");
        }
    }
}
