//! Reads the setting `sasl.jaas.config` (KIP-85): `MODULE FLAG NAME=VALUE … ;`. A JAAS file has
//! sections of such modules: `NAME { MODULE … ; MODULE … ; };`.

use std::collections::BTreeMap;

use super::Secret;
use crate::text::{after, split_before};

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// Why a JAAS text cannot be read. The message never quotes the text, which holds passwords.
#[derive(Debug, thiserror::Error)]
pub enum JaasError {
    /// A login module is malformed.
    #[error("expected one login module, as in: CLASS required NAME=\"VALUE\" ... ;")]
    Module,
    /// A section of a file is malformed.
    #[error("expected sections, as in: KafkaServer {{ CLASS required ... ; }};")]
    Section,
    /// The text ends within a quotation or a comment.
    #[error("a quotation or a comment does not end")]
    Unended,
}

/// One login module with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginModule {
    /// The name of the Java class.
    pub class: String,
    /// The options, such as `username`, `password` and `user_alice`.
    pub options: BTreeMap<String, Secret>,
}

#[derive(PartialEq)]
enum JaasToken {
    Word(String),
    Equals,
    End,
    Open,
    Close,
}

impl LoginModule {
    /// Reads the value of the setting.
    ///
    /// # Errors
    /// The text is malformed.
    pub fn parse(text: &str) -> Result<LoginModule, JaasError> {
        LoginModule::of(&tokens(text).ok_or(JaasError::Unended)?)
    }

    fn of(tokens: &[JaasToken]) -> Result<LoginModule, JaasError> {
        use JaasToken::{End, Equals, Word};
        let [Word(class), Word(flag), options @ .., End] = tokens else {
            return Err(JaasError::Module);
        };
        if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(flag)) {
            return Err(JaasError::Module);
        }
        let option = |tokens: &[JaasToken]| match tokens {
            [Word(name), Equals, Word(value)] => Some((name.clone(), value.into())),
            _ => None,
        };
        let options =
            options.chunks(3).map(option).collect::<Option<_>>().ok_or(JaasError::Module)?;
        Ok(LoginModule { class: class.clone(), options })
    }
}

/// Reads a JAAS file, and returns the login modules of each section.
///
/// # Errors
/// The text is malformed.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    use JaasToken::{Close, End, Open, Word};
    let tokens = tokens(text).ok_or(JaasError::Unended)?;
    let mut sections = BTreeMap::new();
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        let end = rest.iter().position(|token| *token == Close).unwrap_or_default();
        let ([Word(name), Open, body @ ..], [Close, End, after @ ..]) = rest.split_at(end) else {
            return Err(JaasError::Section);
        };
        let modules = body.split_inclusive(|token| *token == End).map(LoginModule::of);
        sections.insert(name.clone(), modules.collect::<Result<_, _>>()?);
        rest = after;
    }
    Ok(sections)
}

fn tokens(text: &str) -> Option<Vec<JaasToken>> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (token, unread) = match first {
            '=' => (Some(JaasToken::Equals), after(rest, 1)),
            ';' => (Some(JaasToken::End), after(rest, 1)),
            '{' => (Some(JaasToken::Open), after(rest, 1)),
            '}' => (Some(JaasToken::Close), after(rest, 1)),
            '"' | '\'' => quoted(after(rest, 1), first).map(|(word, after)| (Some(word), after))?,
            _ if rest.starts_with("/*") => (None, after(rest, 2).split_once("*/")?.1),
            _ if rest.starts_with("//") => (None, rest.split_once('\n').unwrap_or_default().1),
            _ => {
                let ends_word = |next: char| next.is_whitespace() || "=;{}\"'".contains(next);
                let (word, after_word) = split_before(rest, ends_word);
                (Some(JaasToken::Word(word.into())), after_word)
            }
        };
        tokens.extend(token);
        rest = unread.trim_start();
    }
    Some(tokens)
}

/// Reads up to the closing `quote`, and returns the word and the text after it.
fn quoted(text: &str, quote: char) -> Option<(JaasToken, &str)> {
    let mut word = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '\\' => word.push(match chars.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            }),
            next if next == quote => return Some((JaasToken::Word(word), chars.as_str())),
            next => word.push(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_may_be_quoted_in_either_way_or_not_at_all() {
        let text = r#"a.B REQUIRED /* who */ username = 'x y' password="p\"=;" tokenauth=true;"#;
        let module = LoginModule::parse(text).unwrap();
        let options: Vec<_> = module.options.iter().map(|(k, v)| (&**k, v.expose())).collect();
        assert_eq!(module.class, "a.B");
        assert_eq!(options, [("password", "p\"=;"), ("tokenauth", "true"), ("username", "x y")]);
    }

    #[test]
    fn a_malformed_text_is_refused_without_being_quoted() {
        for text in [
            "",
            "a.B required password=\"hush\"",
            "a.B required password=\"hush;",
            "a.B required hush;",
            "a.B hush;",
            "a.B required; c.D required password=hush;",
        ] {
            assert!(!LoginModule::parse(text).unwrap_err().to_string().contains("hush"), "{text}");
        }
    }
}
