//! Chooses messages by their key, their headers or a text. `ringlog consume` and the console share
//! this. A key or a value that a schema has decoded is judged by its JSON.

use std::fmt::Write;

use clap::Args;
use regex::bytes::{Regex, RegexBuilder};
use ringlog_client::{Error, Message, Payload, Result};

/// The longest text that can be searched for, in bytes.
const TEXT_BYTES_MAX: usize = 256;

/// The options that choose messages. A message has to fit all of them.
#[derive(Args, Clone, Debug, Default)]
pub struct FilterArgs {
    /// Print only the messages with exactly this key
    #[arg(long, conflicts_with = "max_bytes")]
    pub key: Option<String>,
    /// Print only the messages with this header, and with exactly this value in it. You can repeat
    /// this flag
    #[arg(long, value_name = "NAME[=VALUE]", conflicts_with = "max_bytes")]
    pub header: Vec<String>,
    /// Print only the messages with this text in their key, value or headers, in upper or lower
    /// case
    #[arg(long, value_name = "TEXT", conflicts_with = "max_bytes")]
    pub contains: Option<String>,
}

/// The checked form of [`FilterArgs`].
pub struct MessageFilter {
    key: Option<String>,
    headers: Vec<(String, Option<String>)>,
    text: Option<Regex>,
}

impl MessageFilter {
    /// The filter of these options.
    ///
    /// # Errors
    /// The text is too long.
    pub fn new(args: &FilterArgs) -> Result<MessageFilter> {
        let header = |text: &String| match text.split_once('=') {
            Some((name, value)) => (name.into(), Some(value.into())),
            None => (text.clone(), None),
        };
        Ok(MessageFilter {
            key: args.key.clone(),
            headers: args.header.iter().map(header).collect(),
            text: args.contains.as_deref().map(pattern_of).transpose()?,
        })
    }

    /// Whether the message fits all options.
    pub fn matches(&self, message: &Message) -> bool {
        let has_header = |(name, value): &(String, Option<String>)| {
            let mut named = message.headers.iter().filter(|header| header.name == *name);
            named.any(|header| value.as_ref().is_none_or(|value| equals(&header.value, value)))
        };
        self.key.as_ref().is_none_or(|key| equals(&message.key, key))
            && self.headers.iter().all(has_header)
            && self.text.as_ref().is_none_or(|text| contains(message, text))
    }
}

/// Whether a payload is `text`. A decoded string may be given with or without its quotes.
fn equals(payload: &Option<Payload>, text: &str) -> bool {
    let Some(payload) = payload else { return false };
    match &payload.decoded {
        Some(Ok(decoded)) => {
            decoded.json == text
                || serde_json::from_str::<String>(&decoded.json).is_ok_and(|string| string == text)
        }
        _ => payload.bytes == text.as_bytes(),
    }
}

fn contains(message: &Message, text: &Regex) -> bool {
    let is_in = |payload: &Payload| match &payload.decoded {
        Some(Ok(decoded)) => text.is_match(decoded.json.as_bytes()),
        _ => text.is_match(&payload.bytes),
    };
    message.payloads().any(is_in)
        || message.headers.iter().any(|header| text.is_match(header.name.as_bytes()))
}

/// Matches `text` in any case, also where a JSON writer has escaped some of its characters.
fn pattern_of(text: &str) -> Result<Regex> {
    let too_long = || {
        Error::invalid(format!("the text to search for may have at most {TEXT_BYTES_MAX} bytes"))
    };
    if text.len() > TEXT_BYTES_MAX {
        return Err(too_long());
    }
    let mut pattern = String::new();
    for character in text.chars() {
        let spellings = json_spellings(character);
        let spellings = Vec::from_iter(spellings.iter().map(|spelling| regex::escape(spelling)));
        let _ = write!(pattern, "(?:{})", spellings.join("|"));
    }
    RegexBuilder::new(&pattern).case_insensitive(true).build().map_err(|_| too_long())
}

/// The ways in which JSON writers spell a character.
fn json_spellings(character: char) -> Vec<String> {
    let mut spellings = vec![character.to_string()];
    // No writer escapes these, and a plain word is the fastest to search for.
    if character.is_ascii_alphanumeric() {
        return spellings;
    }
    match character {
        '"' | '\\' | '/' => spellings.push(format!("\\{character}")),
        '\n' | '\r' | '\t' => spellings.push(character.escape_default().to_string()),
        _ => {}
    }
    // The search ignores the case of the hexadecimal digits, but knows nothing of their meaning.
    for cased in [character.to_lowercase().to_string(), character.to_uppercase().to_string()] {
        spellings.push(cased.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect());
    }
    spellings.dedup();
    spellings
}

#[cfg(test)]
mod tests {
    use ringlog_client::{DecodedPayload, Header};

    use super::*;

    fn payload(text: &str) -> Option<Payload> {
        Some(Payload { bytes: text.into(), size: text.len(), decoded: None })
    }

    #[test]
    fn a_text_is_found_in_any_case_and_in_any_spelling_of_json() {
        for (text, value, is_found) in [
            ("Köln", "in KÖLN", true),
            ("Köln", r#"{"city": "K\u00f6ln"}"#, true),
            ("köln", r#"{"city": "K\u00D6LN"}"#, true),
            ("Köln", r#"{"city": "K\u00e4ln"}"#, false),
            ("😀!", r#""\ud83d\ude00!""#, true),
            ("a/b <c>", r#""a\/b \u003cc\u003e""#, true),
            (r#"say "hi""#, r#""say \"hi\"""#, true),
            (r#""city": "K"#, r#"{"city": "K\u00f6ln"}"#, true),
            (r"K\u00f6ln", r#""K\u00f6ln""#, true),
            ("a.c", "abc", false),
        ] {
            let args = FilterArgs { contains: Some(text.into()), ..FilterArgs::default() };
            let message = Message { value: payload(value), ..Message::default() };
            assert_eq!(MessageFilter::new(&args).unwrap().matches(&message), is_found, "{value}");
        }
        assert!(pattern_of(&"ö".repeat(128)).is_ok() && pattern_of(&"ö".repeat(129)).is_err());
    }

    #[test]
    fn keys_and_headers_must_be_equal() {
        let header = Header { name: "shop".into(), value: payload("a=b") };
        let mut message =
            Message { key: payload("ann"), headers: vec![header], ..Default::default() };
        let matches = |message: &Message, key: &str, header: &str| {
            let args =
                FilterArgs { key: Some(key.into()), header: vec![header.into()], contains: None };
            MessageFilter::new(&args).unwrap().matches(message)
        };
        assert!(matches(&message, "ann", "shop") && matches(&message, "ann", "shop=a=b"));
        for (key, header) in [("an", "shop"), ("Ann", "shop"), ("ann", "shop=a"), ("ann", "sho")] {
            assert!(!matches(&message, key, header), "{key} {header}");
        }
        let decoded = DecodedPayload { schema: String::new(), json: r#""bob""#.into() };
        message.key.as_mut().unwrap().decoded = Some(Ok(decoded));
        assert!(matches(&message, "bob", "shop") && matches(&message, r#""bob""#, "shop"));
    }
}
