//! `ssl.principal.mapping.rules` (KIP-371), which turn a certificate's subject into a user's name.

use regex::{Captures, Regex};

use crate::error::{InvalidValue, invalid};

/// A list of rules. The first that matches a subject decides.
pub(super) struct PrincipalMappingRules(Vec<PrincipalMappingRule>);

enum PrincipalMappingRule {
    /// `DEFAULT`: the name is the subject.
    Default,
    /// `RULE:pattern/replacement/`, with an optional `L` or `U`.
    Replace { whole: Regex, pattern: Regex, replacement: String, case: fn(&str) -> String },
}

impl PrincipalMappingRules {
    /// An empty text stands for `DEFAULT`.
    pub fn parse(text: &str) -> Result<PrincipalMappingRules, InvalidValue> {
        let mut rules = Vec::new();
        let mut rest = if text.is_empty() { "DEFAULT" } else { text };
        loop {
            rest = rest.trim_start_matches(|it: char| it == ',' || it.is_whitespace());
            if rest.is_empty() {
                return Ok(PrincipalMappingRules(rules));
            }
            let (rule, after) = PrincipalMappingRule::parse(rest)?;
            rules.push(rule);
            rest = after;
        }
    }

    /// The user's name, if a rule matches.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            PrincipalMappingRule::Default => Some(subject.to_string()),
            PrincipalMappingRule::Replace { whole, pattern, replacement, case } => {
                let expand = |groups: &Captures<'_>| expand(replacement, groups);
                whole.is_match(subject).then(|| case(&pattern.replace_all(subject, expand)))
            }
        })
    }
}

impl PrincipalMappingRule {
    /// Reads the first rule of `text`, and returns it with what follows it.
    fn parse(text: &str) -> Result<(PrincipalMappingRule, &str), InvalidValue> {
        let malformed =
            || invalid!("expected DEFAULT or RULE:pattern/replacement/, found {text:?}");
        let Some(rest) = text.strip_prefix("RULE:") else {
            let (word, rest) = text.split_once(',').unwrap_or((text, ""));
            return (word.trim() == "DEFAULT")
                .then_some((PrincipalMappingRule::Default, rest))
                .ok_or_else(malformed);
        };
        let (pattern, rest) = split_at_slash(rest).ok_or_else(malformed)?;
        let (replacement, rest) = split_at_slash(rest).ok_or_else(malformed)?;
        let (flag, rest) = rest.split_once(',').unwrap_or((rest, ""));
        let case: fn(&str) -> String = match flag.trim() {
            "" => str::to_string,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(malformed()),
        };
        let compile = |source: &str| {
            Regex::new(source).map_err(|error| {
                let why = error.to_string();
                let why = why.lines().last().unwrap_or_default();
                invalid!("the pattern {pattern:?} is not supported ({why})")
            })
        };
        let whole = compile(&format!("^(?:{pattern})$"))?;
        let pattern = compile(pattern)?;
        Ok((
            PrincipalMappingRule::Replace { whole, pattern, replacement: replacement.into(), case },
            rest,
        ))
    }
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|next: char| {
        let is_end = next == '/' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        is_end
    })
}

/// Fills in a replacement as Java does. `$1` and `${name}` stand for groups, and a backslash
/// escapes the next character. As in Kafka, a reference to a group that does not exist is text.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let mut out = String::new();
    let mut rest = replacement.chars();
    while let Some(next) = rest.next() {
        match (next, reference(rest.as_str(), groups)) {
            ('\\', _) => out.extend(rest.next()),
            ('$', Some((text, after))) => {
                out.push_str(text);
                rest = after.chars();
            }
            _ => out.push(next),
        }
    }
    out
}

/// The text of the group that the start of `text` names, and the rest of `text`.
fn reference<'a, 'b>(text: &'a str, groups: &Captures<'b>) -> Option<(&'b str, &'a str)> {
    if let Some((name, after)) = text.strip_prefix('{').and_then(|it| it.split_once('}')) {
        return Some((groups.name(name).map_or("", |it| it.as_str()), after));
    }
    // The longest run of digits that is the number of a group counts.
    (1..=text.bytes().take_while(u8::is_ascii_digit).count()).rev().find_map(|digits| {
        let (number, after) = text.split_at_checked(digits)?;
        let number = number.parse().ok().filter(|number| *number < groups.len())?;
        Some((groups.get(number).map_or("", |it| it.as_str()), after))
    })
}

#[cfg(test)]
mod tests {
    use super::PrincipalMappingRules;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_decides() {
        let rules = r"RULE:^CN=(.*?),OU=Services.*$/$1/, RULE:CN=(\w+),OU=(\w+)/$1x@$2/L,
            RULE:^CN=a\/(?<rest>.{1,3})$/\$${rest}\/$12$7/U";
        let rules = PrincipalMappingRules::parse(rules).unwrap();
        for (subject, name) in [
            ("CN=Orders,OU=Services,O=Shop", Some("Orders")),
            ("CN=Ann,OU=Staff", Some("annx@staff")),
            ("CN=a/b", Some("$B/B2$7")),
            ("CN=Ann,OU=Staff,O=Other", None),
        ] {
            assert_eq!(rules.apply(subject).as_deref(), name, "{subject}");
        }
        for text in ["", "RULE:x/y/ , DEFAULT "] {
            assert_eq!(
                PrincipalMappingRules::parse(text).unwrap().apply("CN=a").as_deref(),
                Some("CN=a")
            );
        }
    }

    #[test]
    fn a_malformed_rule_is_refused() {
        for text in ["default", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "RULE:(?=a)/b/", "DEFAULT x"]
        {
            assert!(PrincipalMappingRules::parse(text).is_err(), "{text}");
        }
    }
}
