//! Topic name validation and collisions, with Kafka's rules and error messages.

use std::fmt;

/// The maximum length of a topic name in bytes, as in Kafka.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The name of the metadata log's topic, which clients may not create.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// The fixed topic id of the metadata log (`broker/KRAFT.md` A6).
pub const METADATA_TOPIC_ID: crate::Uuid = crate::Uuid(1u128.to_be_bytes());
/// The topic in which Kafka stores the state of share groups.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// Whether a name is one of the coordinators' own topics.
pub fn is_internal(name: &str) -> bool {
    matches!(name, "__consumer_offsets" | "__transaction_state" | SHARE_STATE_TOPIC)
}

/// Why a topic name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameError<'a> {
    /// The name is empty.
    Empty,
    /// The name is `.` or `..`, which have a special meaning in paths.
    Dots(&'a str),
    /// The name is longer than [`TOPIC_NAME_BYTES_MAX`].
    Long(&'a str),
    /// The name has a character other than ASCII letters, digits, `.`, `_` and `-`.
    Character(&'a str),
}

impl fmt::Display for NameError<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Topic name is invalid: ")?;
        match self {
            NameError::Empty => f.write_str("the empty string is not allowed"),
            NameError::Dots(name) => write!(f, "'{name}' is not allowed"),
            NameError::Long(name) => {
                write!(
                    f,
                    "the length of '{name}' is longer than the max allowed length \
                     {TOPIC_NAME_BYTES_MAX}"
                )
            }
            NameError::Character(name) => write!(
                f,
                "'{name}' contains one or more characters other than ASCII alphanumerics, '.', \
                 '_' and '-'"
            ),
        }
    }
}

/// Validates a topic name.
///
/// # Errors
/// The name is empty, `.`, `..`, too long, or has a character outside `a-zA-Z0-9._-`.
pub fn check_topic_name(name: &str) -> Result<(), NameError<'_>> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name == "." || name == ".." {
        return Err(NameError::Dots(name));
    }
    // Kafka counts UTF-16 units; beyond ASCII the name is refused in either case.
    if name.chars().map(char::len_utf16).sum::<usize>() > TOPIC_NAME_BYTES_MAX {
        return Err(NameError::Long(name));
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
        return Err(NameError::Character(name));
    }
    Ok(())
}

/// Truncates a name for an error message that is repeated per partition, so that an overlong name
/// cannot inflate the response.
pub fn shown(name: &str) -> &str {
    crate::text::prefix(name, TOPIC_NAME_BYTES_MAX)
}

/// Two topic names collide if their keys are equal, because metric names do not distinguish `.`
/// from `_`. `None` for a name with neither character, which cannot collide.
pub fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let longest = "x".repeat(249);
        for name in ["a", "A.b_c-9", "...", "_", "-", longest.as_str()] {
            assert_eq!(check_topic_name(name), Ok(()), "{name}");
        }
        let check = |name: &str, text: &str| {
            let error = check_topic_name(name).expect_err(name);
            assert_eq!(error.to_string(), format!("Topic name is invalid: {text}"));
        };
        check("", "the empty string is not allowed");
        check(".", "'.' is not allowed");
        check("..", "'..' is not allowed");
        let tail =
            "contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'";
        for name in ["a b", "a/b", "é", "a\0"] {
            check(name, &format!("'{name}' {tail}"));
        }
        let long = "x".repeat(250);
        check(&long, &format!("the length of '{long}' is longer than the max allowed length 249"));
    }

    #[test]
    fn texts_show_no_more_of_a_name_than_a_topic_can_have() {
        let longest = "x".repeat(249);
        let longer = "é".repeat(32_000);
        for (name, is_shown) in [("", ""), ("a/b", "a/b"), (&longest, &longest)] {
            assert_eq!(shown(name), is_shown);
        }
        assert_eq!(shown(&longer), "é".repeat(124));
    }

    #[test]
    fn collisions() {
        for (left, right, collides) in [
            ("a.b", "a_b", true),
            ("a_b.c", "a.b_c", true),
            ("a.b", "a-b", false),
            ("a.b", "a_bc", false),
        ] {
            assert_eq!(collision_key(left) == collision_key(right), collides, "{left} {right}");
        }
        assert_eq!(collision_key("a-b"), None);
    }
}
