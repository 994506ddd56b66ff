//! Placeholders in strings, and the integer expressions inside them. Each is parsed only once.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

use ringlog_testkit::Failure;
use serde::Deserialize;

/// The value of a placeholder.
#[derive(Clone, Debug, PartialEq)]
pub enum Scalar {
    Integer(i64),
    Text(String),
    Bytes(Vec<u8>),
}

impl Scalar {
    /// The value as an integer. A text must consist of one.
    pub fn integer(&self) -> Result<i64, Failure> {
        match self {
            Scalar::Integer(number) => Ok(*number),
            other => other.to_string().parse().map_err(|_| format!("{other} is no integer").into()),
        }
    }
}

impl fmt::Display for Scalar {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scalar::Integer(number) => number.fmt(out),
            Scalar::Text(text) => text.fmt(out),
            Scalar::Bytes(bytes) => String::from_utf8_lossy(bytes).fmt(out),
        }
    }
}

/// The values that have been saved under one name.
#[derive(Default)]
struct Series {
    values: Vec<Scalar>,
    /// The index for the next value. A step overwrites the values of earlier steps one by one, so
    /// that it can read `{epoch[i]}` and save the new epoch under the same name.
    next: usize,
    last: usize,
}

/// What the placeholders of a run stand for.
#[derive(Default)]
pub struct Variables {
    pub n: i64,
    pub i: i64,
    pub j: i64,
    pub k: i64,
    named: BTreeMap<String, Series>,
}

impl Variables {
    /// Gives a name a single value.
    pub fn set(&mut self, name: &str, text: impl ToString) {
        let values = vec![Scalar::Text(text.to_string())];
        self.named.insert(name.into(), Series { values, next: 0, last: 0 });
    }

    /// Makes the next saved value of each name its first.
    pub fn begin_step(&mut self) {
        self.i = 0;
        for series in self.named.values_mut() {
            series.next = 0;
        }
    }

    /// Keeps a value of a response.
    pub fn save(&mut self, name: &str, value: Scalar) {
        let series = self.named.entry(name.into()).or_default();
        match series.values.get_mut(series.next) {
            Some(old) => *old = value,
            None => series.values.push(value),
        }
        series.last = series.next;
        series.next += 1;
    }

    fn get(&self, name: &str) -> Option<Scalar> {
        match name {
            "n" => Some(Scalar::Integer(self.n)),
            "i" => Some(Scalar::Integer(self.i)),
            "j" => Some(Scalar::Integer(self.j)),
            "k" => Some(Scalar::Integer(self.k)),
            _ => self.named.get(name).map(|series| series.values[series.last].clone()),
        }
    }
}

#[derive(Clone, Debug)]
enum Expression {
    Number(i64),
    Name(String),
    Element(String, Box<Expression>),
    Operation(Box<Expression>, char, Box<Expression>),
}

type Input<'a> = Peekable<Chars<'a>>;

/// The operators, from the weakest to the strongest.
const PRECEDENCE: [&str; 2] = ["+-", "*/%"];

impl Expression {
    fn parse(text: &str) -> Option<Self> {
        let mut input = text.chars().peekable();
        let expression = Self::operations(&mut input, 0)?;
        input.peek().is_none().then_some(expression)
    }

    fn operations(input: &mut Input<'_>, level: usize) -> Option<Self> {
        let Some(operators) = PRECEDENCE.get(level) else {
            skip_spaces(input);
            let operand = Self::operand(input);
            skip_spaces(input);
            return operand;
        };
        let mut left = Self::operations(input, level + 1)?;
        while let Some(operator) = input.next_if(|next| operators.contains(*next)) {
            let right = Self::operations(input, level + 1)?;
            left = Self::Operation(Box::new(left), operator, Box::new(right));
        }
        Some(left)
    }

    fn operand(input: &mut Input<'_>) -> Option<Self> {
        if input.next_if_eq(&'(').is_some() {
            let inner = Self::operations(input, 0)?;
            return input.next_if_eq(&')').and(Some(inner));
        }
        let mut word = String::new();
        while let Some(next) = input.next_if(|next| next.is_ascii_alphanumeric() || *next == '_') {
            word.push(next);
        }
        if word.chars().next()?.is_ascii_digit() {
            return word.parse().ok().map(Self::Number);
        }
        if input.next_if_eq(&'[').is_some() {
            let index = Self::operations(input, 0)?;
            return input.next_if_eq(&']').and(Some(Self::Element(word, Box::new(index))));
        }
        Some(Self::Name(word))
    }

    /// Whether each name in the expression has a value.
    fn is_known(&self, variables: &Variables) -> bool {
        match self {
            Self::Number(_) => true,
            Self::Name(name) | Self::Element(name, _) => variables.get(name).is_some(),
            Self::Operation(left, _, right) => {
                left.is_known(variables) && right.is_known(variables)
            }
        }
    }

    fn value(&self, variables: &Variables) -> Result<Scalar, Failure> {
        match self {
            Self::Number(number) => Ok(Scalar::Integer(*number)),
            Self::Name(name) => {
                variables.get(name).ok_or_else(|| format!("{name} has no value").into())
            }
            Self::Element(name, index) => {
                let index = index.value(variables)?.integer()?;
                let values = variables.named.get(name).map(|series| &series.values);
                let value = values.and_then(|values| values.get(usize::try_from(index).ok()?));
                value.cloned().ok_or_else(|| format!("{name}[{index}] has no value").into())
            }
            Self::Operation(left, operator, right) => {
                let left = left.value(variables)?.integer()?;
                let right = right.value(variables)?.integer()?;
                let result = match operator {
                    '+' => left.checked_add(right),
                    '-' => left.checked_sub(right),
                    '*' => left.checked_mul(right),
                    '/' => left.checked_div(right),
                    _ => left.checked_rem(right),
                };
                let result = result.map(Scalar::Integer);
                result.ok_or_else(|| format!("{left} {operator} {right} has no result").into())
            }
        }
    }
}

fn skip_spaces(input: &mut Input<'_>) {
    while input.next_if_eq(&' ').is_some() {}
}

/// An integer, or an expression such as `"n/10"`. The braces around it are optional.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "toml::Value")]
pub struct Count(Expression);

impl Count {
    pub const ONE: Count = Count(Expression::Number(1));

    pub fn value(&self, variables: &Variables) -> Result<i64, Failure> {
        self.0.value(variables)?.integer()
    }
}

impl TryFrom<toml::Value> for Count {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        let expression = match &value {
            toml::Value::Integer(number) => Some(Expression::Number(*number)),
            toml::Value::String(text) => {
                Expression::parse(&text.replace('{', "(").replace('}', ")"))
            }
            _ => None,
        };
        expression.map(Count).ok_or_else(|| format!("{value} is no integer expression"))
    }
}

/// A string with placeholders.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "String")]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug)]
struct Part {
    /// The part as it was written.
    text: String,
    placeholder: Option<Expression>,
}

impl From<String> for Template {
    fn from(text: String) -> Self {
        let mut parts = Vec::new();
        let mut literal = String::new();
        let mut pieces = text.split('{');
        literal.extend(pieces.next());
        for piece in pieces {
            let (inside, after) = piece.split_once('}').unwrap_or_default();
            match Expression::parse(inside) {
                // A number in braces belongs to a regular expression.
                None | Some(Expression::Number(_)) => literal.extend(["{", piece]),
                placeholder => {
                    let before = std::mem::replace(&mut literal, after.into());
                    parts.push(Part { text: before, placeholder: None });
                    parts.push(Part { text: format!("{{{inside}}}"), placeholder });
                }
            }
        }
        parts.push(Part { text: literal, placeholder: None });
        parts.retain(|part| !part.text.is_empty());
        Template(parts)
    }
}

impl Part {
    fn value(&self, variables: &Variables) -> Result<Option<Scalar>, Failure> {
        let Some(expression) = &self.placeholder else { return Ok(None) };
        match expression.value(variables) {
            Ok(value) => Ok(Some(value)),
            Err(failure) if expression.is_known(variables) => Err(failure),
            Err(_) => Ok(None),
        }
    }
}

impl Template {
    /// The string with the values of its placeholders.
    pub fn text(&self, variables: &Variables) -> Result<String, Failure> {
        let mut text = String::new();
        for part in &self.0 {
            match part.value(variables)? {
                Some(value) => text.push_str(&value.to_string()),
                None => text.push_str(&part.text),
            }
        }
        Ok(text)
    }

    /// Like [`Template::text`], but a single placeholder keeps the type of its value.
    pub fn value(&self, variables: &Variables) -> Result<Scalar, Failure> {
        if let [part] = &self.0[..]
            && let Some(value) = part.value(variables)?
        {
            return Ok(value);
        }
        self.text(variables).map(Scalar::Text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str, variables: &Variables) -> Result<String, Failure> {
        Template::from(text.to_string()).text(variables)
    }

    #[test]
    fn placeholders_are_replaced_and_other_braces_stay() {
        let mut variables = Variables { n: 40, i: 2, j: 3, ..Variables::default() };
        variables.set("p", "r1-");
        for (text, expected) in [
            ("{p}g{i}", "r1-g2"),
            ("{i*500+j} {n/10} {n-i-j} {(i + j) * 2} {n%7}", "1003 4 35 10 5"),
            (r#"{"a":{"b":{i}},"c":{}}"#, r#"{"a":{"b":2},"c":{}}"#),
            ("a{3} {unknown} {n n} { {", "a{3} {unknown} {n n} { {"),
            ("message M { int32 f{j} = 1; }", "message M { int32 f3 = 1; }"),
        ] {
            assert_eq!(expand(text, &variables).unwrap(), expected);
        }
        assert!(expand("{n/0}", &variables).is_err());
        assert!(expand("{p+1}", &variables).is_err());
    }

    #[test]
    fn a_step_overwrites_saved_values_in_order() {
        let mut variables = Variables::default();
        variables.save("epoch", Scalar::Integer(1));
        variables.save("epoch", Scalar::Integer(2));
        variables.begin_step();
        assert_eq!(expand("{epoch} {epoch[0]}", &variables).unwrap(), "2 1");
        variables.save("epoch", Scalar::Integer(7));
        assert_eq!(expand("{epoch} {epoch[0]} {epoch[i+1]+1}", &variables).unwrap(), "7 7 3");
        assert!(expand("{epoch[2]}", &variables).is_err());
    }
}
