//! Splits code into words and punctuation, and drops what only tests compile.

/// The tokens of `code`, whose comments and literals are already blanked, without the items that
/// are marked `#[cfg(test)]`. A token is a word, `::`, `->` or any other single character.
pub fn production_tokens(code: &str) -> Vec<&str> {
    let all = split(code);
    let mut kept = Vec::new();
    let mut rest = &all[..];
    loop {
        rest = match rest {
            [] => return kept,
            ["#", "[", "cfg", "(", "test", ")", "]", item @ ..] => after_item(item),
            [token, after @ ..] => {
                kept.push(*token);
                after
            }
        };
    }
}

/// Whether a token is an identifier, a keyword or a number.
pub fn is_word(token: &str) -> bool {
    token.starts_with(is_word_character)
}

/// For tokens that begin with an opening bracket: those inside the brackets, and those after them.
pub fn bracketed<'t, 'a>(tokens: &'t [&'a str]) -> (&'t [&'a str], &'t [&'a str]) {
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += i32::from(matches!(*token, "(" | "[" | "{"));
        depth -= i32::from(matches!(*token, ")" | "]" | "}"));
        depth == 0
    });
    let end = end.expect("brackets are balanced");
    (&tokens[1..end], &tokens[end + 1..])
}

/// The elements of a comma-separated list of fields or imports.
pub fn elements<'t, 'a>(list: &'t [&'a str]) -> Vec<&'t [&'a str]> {
    let mut depth = 0;
    let mut angles = 0;
    let is_separator = |token: &&str| {
        match *token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            "<" if depth == 0 => angles += 1,
            ">" if depth == 0 => angles -= 1,
            _ => {}
        }
        *token == "," && depth == 0 && angles == 0
    };
    list.split(is_separator).filter(|element| !element.is_empty()).collect()
}

fn is_word_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

fn split(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while !rest.is_empty() {
        let length = match rest.find(|c| !is_word_character(c)).unwrap_or(rest.len()) {
            0 if rest.starts_with("::") || rest.starts_with("->") => 2,
            length => length.max(1),
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// The tokens after the first item, statement or field in `tokens`.
fn after_item<'t, 'a>(mut tokens: &'t [&'a str]) -> &'t [&'a str] {
    let mut angles = 0;
    loop {
        tokens = match tokens {
            [] | ["}" | ")", ..] => return tokens,
            ["{", ..] => return bracketed(tokens).1,
            [";", after @ ..] => return after,
            [",", after @ ..] if angles <= 0 => return after,
            ["(" | "[", ..] => bracketed(tokens).1,
            [token, after @ ..] => {
                angles += i32::from(*token == "<") - i32::from(*token == ">");
                after
            }
        };
    }
}
