//! The fields of a request, before and after their placeholders and `each` are expanded.

use ringlog_testkit::Failure;
use serde::Deserialize;

use super::template::{Count, Scalar, Template, Variables};

/// A request or one of its fields, as a scenario gives it.
#[derive(Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum Pattern {
    Bool(bool),
    Integer(i64),
    Float(f64),
    Text(Template),
    /// The elements, each with the number of its copies if it has `each`.
    List(Vec<(Option<Count>, Pattern)>),
    Struct(Vec<(String, Pattern)>),
}

/// An expanded [`Pattern`].
#[derive(Debug)]
pub enum Tree<'a> {
    Bool(bool),
    Float(f64),
    Scalar(Scalar),
    List(Vec<Tree<'a>>),
    Struct(Vec<(&'a str, Tree<'a>)>),
}

impl Default for Pattern {
    fn default() -> Self {
        Pattern::Struct(Vec::new())
    }
}

impl TryFrom<toml::Value> for Pattern {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        Ok(match value {
            toml::Value::Boolean(flag) => Pattern::Bool(flag),
            toml::Value::Integer(number) => Pattern::Integer(number),
            toml::Value::Float(number) => Pattern::Float(number),
            toml::Value::String(text) => Pattern::Text(text.into()),
            toml::Value::Datetime(time) => return Err(format!("no field takes the date {time}")),
            toml::Value::Array(values) => {
                let mut elements = Vec::new();
                for mut value in values {
                    let each = value.as_table_mut().and_then(|table| table.remove("each"));
                    elements
                        .push((each.map(Count::try_from).transpose()?, Pattern::try_from(value)?));
                }
                Pattern::List(elements)
            }
            toml::Value::Table(table) => {
                let mut fields = Vec::new();
                for (name, value) in table {
                    fields.push((name, Pattern::try_from(value)?));
                }
                Pattern::Struct(fields)
            }
        })
    }
}

impl Pattern {
    /// Repeats the elements with `each`, and replaces the placeholders.
    pub fn expand(&self, variables: &mut Variables) -> Result<Tree<'_>, Failure> {
        Ok(match self {
            Pattern::Bool(flag) => Tree::Bool(*flag),
            Pattern::Integer(number) => Tree::Scalar(Scalar::Integer(*number)),
            Pattern::Float(number) => Tree::Float(*number),
            Pattern::Text(template) => Tree::Scalar(template.value(variables)?),
            Pattern::List(elements) => {
                let mut trees = Vec::new();
                for (each, element) in elements {
                    match each {
                        Some(count) => element.repeat(count, variables, &mut trees)?,
                        None => trees.push(element.expand(variables)?),
                    }
                }
                Tree::List(trees)
            }
            Pattern::Struct(fields) => {
                let mut trees = Vec::with_capacity(fields.len());
                for (name, field) in fields {
                    trees.push((name.as_str(), field.expand(variables)?));
                }
                Tree::Struct(trees)
            }
        })
    }

    fn repeat<'a>(
        &'a self,
        count: &Count,
        variables: &mut Variables,
        trees: &mut Vec<Tree<'a>>,
    ) -> Result<(), Failure> {
        let count = count.value(variables)?;
        let outer = (variables.j, variables.k);
        variables.k = variables.j;
        for index in 0..count {
            variables.j = index;
            trees.push(self.expand(variables)?);
        }
        (variables.j, variables.k) = outer;
        Ok(())
    }
}

impl<'a> Tree<'a> {
    /// The field of a struct with this name.
    pub fn field(&self, name: &str) -> Option<&Tree<'a>> {
        let Tree::Struct(fields) = self else { return None };
        fields.iter().find(|(key, _)| *key == name).map(|(_, tree)| tree)
    }

    /// The tree as a plain value. An array element that has `each` keeps that under `value`.
    pub fn scalar(&self) -> Result<&Scalar, Failure> {
        match self.field("value").unwrap_or(self) {
            Tree::Scalar(scalar) => Ok(scalar),
            other => Err(format!("{other:?} is neither an integer nor a string").into()),
        }
    }
}
