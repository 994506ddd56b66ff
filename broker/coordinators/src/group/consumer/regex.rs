//! Compiles regular expressions in RE2's syntax, which Kafka's broker accepts, with the crate
//! `regex-automata`. Like RE2, the crate matches in time linear in the text.
//!
//! The two syntaxes differ in details, which [`translated`] converts: RE2's `\Q...\E`, ASCII-only
//! `\d`, `\w`, `\s` and `\b`, a `{` that begins no count, `[` and doubled punctuation inside
//! classes (which the crate would read as set operations), and no `x` flag.
//!
//! Clients choose these expressions, so the time to compile one is bounded. The crate takes about
//! 5 ms to ignore the case in one wide class. So an expression that ignores case knows only ASCII.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use std::cell::RefCell;
use std::sync::Arc;

use ringlog_wire::text::{after, prefix};

use regex_automata::meta::{self, Regex};
use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::util::syntax;
use regex_syntax::ast::{self, Ast, Flag, parse::ParserBuilder};

/// The maximum length of a regular expression, in bytes.
pub(super) const REGEX_BYTES_MAX: usize = 4 << 10;
/// Size limits for a compiled expression in bytes, tried in order. The first limit that suffices
/// gives the estimated cost of a match. The last limit fits any expression that only lists names.
const PROGRAM_BYTES: [usize; 3] = [2 << 10, 16 << 10, 192 << 10];
/// The approximate size of one state of a compiled expression, in bytes.
const STATE_BYTES: usize = 32;
/// The most Unicode classes (`\p`, `\P`) in an expression. Each takes several KiB before the size
/// limit applies.
const UNICODE_CLASSES_MAX: usize = 16;
/// An upper bound, in bytes, on the length of a named class such as `[:alpha:]`.
const CLASS_NAME_BYTES_MAX: usize = 32;
/// The named classes that RE2 and the crate know.
const CLASS_NAMES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];
/// The size limit of the lazy DFA's cache, in bytes.
const DFA_BYTES_MAX: usize = 1 << 20;
/// The largest count that RE2 accepts in a repetition such as `a{n,m}`.
const REPEAT_MAX: u32 = 1000;

/// What is wrong with an expression. The client gets the text, which has one line.
#[allow(missing_docs, reason = "each variant has its text")]
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexError {
    #[error("expression is too long")]
    TooLong,
    #[error("expression is too large")]
    TooLarge,
    #[error("an expression that ignores case may have only classes of ASCII")]
    OnlyAscii,
    #[error("invalid or unsupported Perl syntax")]
    Unsupported,
    #[error("unopened group")]
    UnopenedGroup,
    #[error("trailing backslash at end of expression")]
    TrailingBackslash,
    #[error("invalid escape sequence: `\\{0}`")]
    Escape(char),
    #[error("invalid name of a class")]
    ClassName,
    #[error("missing closing ]")]
    UnclosedClass,
    #[error("invalid repeat count: `{0}`")]
    RepeatCount(String),
    /// An error that the crate has found, in its words.
    #[error("{0}")]
    Syntax(String),
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct CompiledRegex {
    /// A clone of the `Regex` itself would have to build its DFA again.
    regex: Arc<Regex>,
    states: usize,
}

impl CompiledRegex {
    /// Whether the whole of a topic's name or of a transactional id matches.
    pub fn is_match(&self, name: &str) -> bool {
        self.regex.is_match(name.as_bytes())
    }

    /// The worst-case number of steps to match `name`: each byte against each state.
    pub fn steps(&self, name: &str) -> usize {
        (1 + name.len()) * self.states
    }
}

/// Compiles an expression that a whole name has to match.
///
/// # Errors
/// The pattern is too long, invalid or unsupported, or its compiled form is too large.
pub fn compile(pattern: &str) -> Result<CompiledRegex, RegexError> {
    build(pattern, Alphabet::Unicode)
}

/// Like [`compile`], but faster, and only for the names of topics.
pub(super) fn compile_for_topics(pattern: &str) -> Result<CompiledRegex, RegexError> {
    thread_local! {
        /// A subscription is checked, and then resolved in the next step.
        static LAST: RefCell<Option<(String, CompiledRegex)>> = const { RefCell::new(None) };
    }
    LAST.with_borrow_mut(|last| match last {
        Some((known, regex)) if known == pattern => Ok(regex.clone()),
        _ => Ok(last.insert((pattern.into(), build(pattern, Alphabet::Ascii)?)).1.clone()),
    })
}

/// The characters of the names that an expression is matched against.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Alphabet {
    Ascii,
    Unicode,
}

fn build(pattern: &str, alphabet: Alphabet) -> Result<CompiledRegex, RegexError> {
    if pattern.len() > REGEX_BYTES_MAX {
        return Err(RegexError::TooLong);
    }
    let text = translated(pattern)?;
    let ignores_case = ignores_case(&text)?;
    let whole = format!(r"\A(?:{text})\z");
    let syntax = syntax::Config::new().octal(true).utf8(false);
    let parse =
        |is_unicode| syntax::parse_with(&whole, &syntax.unicode(is_unicode)).map_err(Box::new);
    let tree = match alphabet {
        _ if ignores_case => parse(false),
        // Both modes match the same ASCII names. A Unicode class, even `.`, takes far longer to
        // compile, so that mode is only for the expressions that need its syntax.
        Alphabet::Ascii => parse(false).or_else(|_| parse(true)),
        Alphabet::Unicode => parse(true),
    };
    let tree = tree.map_err(|error| {
        // The last line describes the error. The earlier lines only show its position.
        let text = error.to_string();
        let last = text.lines().last().unwrap_or_default();
        match last.trim_start_matches("error: ") {
            "Unicode not allowed here" => RegexError::OnlyAscii,
            why => RegexError::Syntax(why.into()),
        }
    })?;
    // The lazy DFA builds only the states that the names reach. The other engines would take most
    // of the time of a subscription.
    let engines = meta::Config::new()
        .dfa(false)
        .onepass(false)
        .auto_prefilter(false)
        .which_captures(WhichCaptures::Implicit)
        .utf8_empty(false)
        .hybrid_cache_capacity(DFA_BYTES_MAX);
    for program_bytes in PROGRAM_BYTES {
        let config = engines.clone().nfa_size_limit(Some(program_bytes));
        match Regex::builder().configure(config).build_from_hir(&tree) {
            Ok(regex) => {
                let states = program_bytes / STATE_BYTES;
                return Ok(CompiledRegex { regex: regex.into(), states });
            }
            Err(error) if error.size_limit().is_some() => {}
            Err(error) => return Err(RegexError::Syntax(error.to_string())),
        }
    }
    Err(RegexError::TooLarge)
}

/// Whether any part of a translated expression ignores case. The crate's own parser finds the
/// flags, so a text that [`translated`] reads differently cannot hide one.
fn ignores_case(text: &str) -> Result<bool, RegexError> {
    struct FlagFinder(bool);

    impl ast::Visitor for FlagFinder {
        type Output = bool;
        type Err = RegexError;

        fn visit_pre(&mut self, node: &Ast) -> Result<(), RegexError> {
            let flags = match node {
                Ast::Flags(set) => Some(&set.flags),
                Ast::Group(group) => group.flags(),
                _ => None,
            };
            let sets = |flag| flags.is_some_and(|it| it.flag_state(flag) == Some(true));
            if sets(Flag::Unicode) || sets(Flag::IgnoreWhitespace) {
                return Err(RegexError::Unsupported);
            }
            self.0 |= sets(Flag::CaseInsensitive);
            Ok(())
        }

        fn finish(self) -> Result<bool, RegexError> {
            Ok(self.0)
        }
    }

    let tree = ParserBuilder::new().octal(true).build().parse(text);
    ast::visit(
        &tree.map_err(|error| RegexError::Syntax(error.kind().to_string()))?,
        FlagFinder(false),
    )
}

/// Returns the expression in the crate's syntax.
fn translated(pattern: &str) -> Result<String, RegexError> {
    let classes = pattern.matches(r"\p").count() + pattern.matches(r"\P").count();
    if classes > UNICODE_CLASSES_MAX {
        return Err(RegexError::TooLarge);
    }
    let mut out = String::with_capacity(pattern.len());
    let mut rest = pattern;
    let mut depth = 0_usize;
    while let Some(first) = rest.chars().next() {
        let used = match first {
            '\\' => escape(rest, false, &mut out)?,
            '[' => class(rest, &mut out)?,
            '{' => repetition(rest, &mut out)?,
            '(' => {
                depth += 1;
                group(rest, &mut out)?
            }
            ')' => {
                // `a)(b` is invalid, but would become valid once `compile` wraps it in a group.
                depth = depth.checked_sub(1).ok_or(RegexError::UnopenedGroup)?;
                out.push(')');
                1
            }
            _ => {
                out.push(first);
                first.len_utf8()
            }
        };
        rest = after(rest, used);
    }
    Ok(out)
}

/// Translates the escape that `text` begins with; returns its length.
fn escape(text: &str, in_class: bool, out: &mut String) -> Result<usize, RegexError> {
    let mut chars = text.chars().skip(1);
    let Some(letter) = chars.next() else {
        return Err(RegexError::TrailingBackslash);
    };
    let follows_octal = chars.next().is_some_and(|next| ('0'..='7').contains(&next));
    match letter {
        'Q' if !in_class => {
            let literal = after(text, 2);
            let end = literal.find("\\E");
            out.push_str(&regex_syntax::escape(prefix(literal, end.unwrap_or(literal.len()))));
            return Ok(end.map_or(text.len(), |end| 2 + end + 2));
        }
        '1'..='7' if !follows_octal => {
            return Err(RegexError::Escape(letter));
        }
        '8' | '9' => return Err(RegexError::Escape(letter)),
        'd' | 'D' | 's' | 'S' | 'w' | 'W' => {
            let set = match letter.to_ascii_lowercase() {
                'd' => "0-9",
                's' => r"\t\n\f\r ",
                _ => "0-9A-Za-z_",
            };
            let not = if letter.is_ascii_uppercase() { "^" } else { "" };
            out.push_str(&format!("[{not}{set}]"));
        }
        'b' | 'B' if !in_class => out.push_str(&format!("(?-u:\\{letter})")),
        // In RE2, `\<` and `\>` are literals. The crate would read them as word boundaries.
        '<' | '>' => out.push(letter),
        _ => {
            out.push('\\');
            out.push(letter);
        }
    }
    Ok(1 + letter.len_utf8())
}

/// Translates the class that `text` begins with; returns its length.
fn class(text: &str, out: &mut String) -> Result<usize, RegexError> {
    let mut at = 1;
    out.push('[');
    if after(text, at).starts_with('^') {
        out.push('^');
        at += 1;
    }
    let mut first = true;
    while at < text.len() {
        let rest = after(text, at);
        if rest.starts_with(']') && !first {
            out.push(']');
            return Ok(at + 1);
        }
        first = false;
        if rest.starts_with("[:")
            && let Some(end) = class_name_end(rest)
        {
            let name = rest.get(2..end).unwrap_or_default();
            if !CLASS_NAMES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return Err(RegexError::ClassName);
            }
            out.push_str(prefix(rest, end + 2));
            at += end + 2;
            continue;
        }
        at += class_letter(rest, out)?;
        // A hyphen starts a range, unless it ends the class or follows a set such as `\d`.
        let letter = rest.strip_prefix('\\').and_then(|escaped| escaped.chars().next());
        let is_set = letter.is_some_and(|letter| "dDsSwWpP".contains(letter));
        let range = after(text, at).strip_prefix('-').filter(|end| !end.starts_with(']'));
        if !is_set && let Some(end) = range {
            out.push('-');
            at += 1 + class_letter(end, out)?;
        }
    }
    Err(RegexError::UnclosedClass)
}

/// The position of the `:]` that ends the class name at the start of `text`. The search is bounded,
/// because searching to the end of the text at each `[:` would take quadratic time.
fn class_name_end(text: &str) -> Option<usize> {
    let near = &text.as_bytes()[..text.len().min(CLASS_NAME_BYTES_MAX)];
    near.windows(2).position(|pair| pair == b":]")
}

/// Translates a letter or an escape within a class; returns its length.
fn class_letter(text: &str, out: &mut String) -> Result<usize, RegexError> {
    let Some(letter) = text.chars().next() else {
        return Err(RegexError::UnclosedClass);
    };
    if letter == '\\' {
        return escape(text, true, out);
    }
    if "[]&~-^".contains(letter) {
        out.push('\\');
    }
    out.push(letter);
    Ok(letter.len_utf8())
}

/// Translates the repeat count or literal brace at the start of `text`; returns its length.
fn repetition(text: &str, out: &mut String) -> Result<usize, RegexError> {
    let Some(count) = count(text) else {
        out.push_str("\\{");
        return Ok(1);
    };
    let numbers = count.trim_matches(['{', '}']).split(',').filter(|number| !number.is_empty());
    for number in numbers {
        if number.parse::<u32>().is_ok_and(|number| number <= REPEAT_MAX) {
            continue;
        }
        return Err(RegexError::RepeatCount(count.into()));
    }
    out.push_str(count);
    Ok(count.len())
}

/// The `{n}`, `{n,}` or `{n,m}` at the start of `text`. Only the count itself is scanned, because
/// searching to the end of the text at each `{` would take quadratic time.
fn count(text: &str) -> Option<&str> {
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let mut end = 1 + digits(after(text, 1));
    if end == 1 {
        return None;
    }
    if after(text, end).starts_with(',') {
        end += 1;
        end += digits(after(text, end));
    }
    after(text, end).starts_with('}').then(|| prefix(text, end + 1))
}

/// Translates the parenthesis that `text` begins with; returns its length. Flags that RE2 does not
/// have are refused.
fn group(text: &str, out: &mut String) -> Result<usize, RegexError> {
    out.push('(');
    let Some(flags) = text.strip_prefix("(?") else { return Ok(1) };
    if let Some(name) = flags.strip_prefix("P<").or(flags.strip_prefix('<')) {
        let end = name.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '_');
        return if end.starts_with('>') { Ok(1) } else { Err(RegexError::Unsupported) };
    }
    let end = flags.find([':', ')']);
    let known =
        end.is_some_and(|end| prefix(flags, end).chars().all(|flag| "imsU-".contains(flag)));
    if !known {
        return Err(RegexError::Unsupported);
    }
    Ok(1)
}

#[cfg(test)]
mod tests {
    use super::{RegexError, compile, compile_for_topics};

    #[test]
    fn rule_75_expressions_are_re2s() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("orders", &["orders"], &["orders2", "my-orders", ""]),
            ("orders.*", &["orders", "orders-eu"], &["xorders"]),
            ("a|bc", &["a", "bc"], &["ac", "abc"]),
            (r"t\d{2,3}", &["t12", "t123"], &["t1", "t1234", "t\u{663}\u{663}"]),
            (r"[\w-]+", &["a_B-9"], &["a.b", ""]),
            (r"[^\d]+", &["abc"], &["a1"]),
            (r"[\D]+", &["abc"], &["a1"]),
            (r"\Qa.b\E.", &["a.bc"], &["aXbc", "a.b"]),
            (r"\Qa.b", &["a.b"], &["aXb"]),
            ("a{", &["a{"], &["a"]),
            ("a{,2}", &["a{,2}"], &["aa"]),
            ("[a&&b]", &["a", "&", "b"], &["c"]),
            ("[a[b]", &["a", "[", "b"], &["c", "]"]),
            ("[]a]", &["]", "a"], &["b"]),
            ("[^]a]", &["b"], &["]", "a"]),
            ("[a~~b]", &["a", "~"], &["c"]),
            ("[+--]", &["+", ",", "-"], &["."]),
            ("[a-c-]", &["b", "-"], &["d"]),
            (r"[\d-z]", &["1", "-", "z"], &["x"]),
            ("[--/]", &["-", ".", "/"], &["0", ","]),
            ("[[:alpha:]]+", &["abc"], &["1"]),
            ("(?i)Orders", &["ORDERS"], &["x"]),
            (r"(?i)[^x][a\D]ä.*", &["abä", "ABäö"], &["Xbä", "a1ä"]),
            (r"\pL.", &["äö"], &["1ö"]),
            ("(?P<n>a)+", &["aa"], &["b"]),
            ("", &[""], &["a"]),
            (r"\bfoo\b", &["foo"], &["food"]),
            (r"\101", &["A"], &["a"]),
            ("a{1,2}{", &["a{", "aa{"], &["a"]),
            ("a{1x}", &["a{1x}"], &["a"]),
            ("a{1,", &["a{1,"], &["a"]),
            ("[[:word:][:^alpha:]x]", &["a", "1", "-"], &["ab"]),
        ];
        for (pattern, matching, others) in cases {
            let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            let for_topics = compile_for_topics(pattern).expect(pattern);
            for text in matching.iter().chain(*others).filter(|text| text.is_ascii()) {
                assert_eq!(for_topics.is_match(text), regex.is_match(text), "{pattern}: {text}");
            }
            for text in *matching {
                assert!(regex.is_match(text), "{pattern} matches {text}");
            }
            for text in *others {
                assert!(!regex.is_match(text), "{pattern} does not match {text}");
            }
        }
    }

    #[test]
    fn rule_75_what_re2_does_not_take_is_refused() {
        let bad = [
            "(",
            ")",
            "a)(b",
            "[",
            "[a",
            "*",
            "a{1001}",
            "a{2,1}",
            "\\",
            r"\1",
            r"\8",
            "(?x)a b",
            "(?=a)",
            "(?!a)",
            "(?<=a)b",
            r"\Z",
            "[z-a]",
            "(?P<n>a)(?P<n>b)",
            r"\p{Nonsense}",
            "(((a{1000}){1000}){1000})",
        ];
        for pattern in bad {
            let error = compile(pattern).expect_err(pattern).to_string();
            assert!(!error.is_empty() && !error.contains('\n'), "{pattern}: {error}");
        }
        let long = "a".repeat(super::REGEX_BYTES_MAX + 1);
        assert_eq!(compile(&long).expect_err("too long"), RegexError::TooLong);
        let longest = ringlog_wire::text::after(&long, 1);
        assert!(compile(longest).is_ok_and(|regex| regex.is_match(longest)));
        let names = "a-name-of-thirty-letters-more|".repeat(136);
        assert!(compile(&names).is_ok());
    }

    /// Each of these took the square of its length to read, or long to compile.
    #[test]
    fn rule_75_no_expression_takes_long() {
        let filled = |unit: &str| unit.repeat(super::REGEX_BYTES_MAX / unit.len());
        let units = ["{", "{1", "[:", "[[:", r"\Q", "(", "a?", ".*", r"\d", "(?i)", "(.{1,30})"];
        for unit in units {
            let text = filled(unit);
            let translated = super::translated(&text);
            assert!(translated.is_err() || translated.is_ok_and(|t| t.len() <= 8 * text.len()));
            let _ = compile(&text);
        }
        assert_eq!(super::count(&filled("{1")), None);
        assert_eq!(super::count("{12,345}6}"), Some("{12,345}"));
        assert_eq!(super::class_name_end(&format!("[:{}:]", filled("a"))), None);
        for class in [r"\pL", r"\PL", r"[^\p{Greek}]"] {
            let error = compile(&format!("(?i){}", class.repeat(17))).expect_err(class);
            assert_eq!(error, RegexError::TooLarge);
            compile(&format!("(?-i){class}")).expect(class);
        }
        for class in ["[ -\u{10FFFF}]", r"[ -\x{10FFFF}]", r"\pL", r"[a\PL]"] {
            for pattern in [format!("(?i){class}"), format!("a(?si:{class})")] {
                assert_eq!(compile(&pattern).expect_err(class), RegexError::OnlyAscii);
            }
        }
    }

    #[test]
    fn rule_75_no_flag_can_be_hidden() {
        for before in ["(?P<a[>)", "[[:a]]:]"] {
            let hiding = |flags: &str| format!("{before}(?{flags})]");
            assert!(compile(&hiding("i")).is_err(), "{before}");
            assert_eq!(super::ignores_case(&hiding("i")), Ok(true));
            assert_eq!(super::ignores_case(&hiding("s-i")), Ok(false));
            assert!(["u", "x"].iter().all(|flag| super::ignores_case(&hiding(flag)).is_err()));
        }
        assert!(compile("[[:]]").is_err());
    }

    #[test]
    fn rule_75_a_match_is_weighed_by_the_expression_and_the_name() {
        let steps = |pattern: &str| compile(pattern).expect(pattern).steps("a-topic");
        assert_eq!(steps("orders.*"), 8 * 64);
        assert_eq!(steps(&"a?".repeat(100)), 8 * 512);
        assert_eq!(steps(&"a?".repeat(1_000)), 8 * 6_144);
    }
}
