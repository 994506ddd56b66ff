//! Checks the response to a [`Call`], and saves the values that later steps need.

use std::collections::BTreeMap;

use ringlog_testkit::Failure;
use ringlog_wire::ErrorCode;
use ringlog_wire::edit::Field;

use super::scenario::{Call, ErrorName};
use super::template::{Scalar, Variables};

/// The parts of a response that its call asks about.
pub struct Response<'a> {
    call: &'a Call,
    /// The error codes other than NONE.
    pub errors: Vec<ErrorCode>,
    /// The first error message.
    message: String,
    fields: BTreeMap<&'a str, Found>,
}

/// What a response has at one path.
#[derive(Default)]
struct Found {
    values: Vec<Scalar>,
    /// The number of elements, if the field is an array.
    elements: Option<usize>,
}

impl Found {
    fn add(&mut self, field: &Field<'_>) {
        match field {
            Field::Length(length) => *self.elements.get_or_insert(0) += **length,
            Field::Integer(number) => self.values.push(Scalar::Integer(**number)),
            Field::Bool(flag) => self.values.push(Scalar::Integer(i64::from(**flag))),
            Field::Id(id) => self.values.push(Scalar::Text(id.to_string())),
            Field::Text(text) => self.values.push(Scalar::Text(text.to_string())),
            Field::Bytes(bytes) => self.values.push(Scalar::Bytes(bytes.to_vec())),
            Field::Float(_) | Field::Error(_) | Field::IsPresent(_) => {}
        }
    }

    fn sum(&self) -> i64 {
        if let Some(elements) = self.elements {
            return elements as i64;
        }
        let amounts = self.values.iter().map(|value| match value {
            Scalar::Integer(number) => *number,
            Scalar::Text(text) => text.len() as i64,
            Scalar::Bytes(bytes) => bytes.len() as i64,
        });
        amounts.sum()
    }
}

impl<'a> Response<'a> {
    /// Decodes the body of a response.
    pub fn read(call: &'a Call, version: i16, body: &[u8]) -> Self {
        let mut wanted: Vec<(&str, Vec<&str>, Found)> = Vec::new();
        for path in call.expect.keys().chain(call.save.values()) {
            wanted.push((path, path.split('.').collect(), Found::default()));
        }
        let mut errors = Vec::new();
        let mut message = String::new();
        (call.api.0.response)(version, body, &mut |path, field| {
            match &field {
                Field::Error(code) if !code.is_none() => errors.push(**code),
                Field::Text(text) if message.is_empty() && path.ends_with(&["error_message"]) => {
                    message.push_str(text);
                }
                _ => {}
            }
            for (_, names, found) in &mut wanted {
                if names == path {
                    found.add(&field);
                }
            }
        });
        let fields = wanted.into_iter().map(|(path, _, found)| (path, found)).collect();
        Response { call, errors, message, fields }
    }

    /// Fails unless the response is what the call demands. Then saves the values of `save`.
    pub fn accept(&self, variables: &mut Variables) -> Result<(), Failure> {
        let api = self.call.api.0.api.name;
        let expected = self.call.error;
        if let Some(code) = self.errors.iter().find(|code| Some(ErrorName(**code)) != expected) {
            return Err(format!("{api} has failed with {} {}", code.name(), self.message).into());
        }
        if let Some(ErrorName(code)) = expected
            && self.errors.is_empty()
        {
            return Err(format!("{api} has succeeded instead of giving {}", code.name()).into());
        }
        for (path, at_least) in &self.call.expect {
            let sum = self.fields[path.as_str()].sum();
            let at_least = at_least.value(variables)?;
            if sum < at_least {
                return Err(format!("{api} has {sum} of {path} instead of {at_least}").into());
            }
        }
        for (name, path) in &self.call.save {
            let values = &self.fields[path.as_str()].values;
            if values.is_empty() {
                return Err(format!("the response to {api} has no {path}").into());
            }
            for value in values {
                variables.save(name, value.clone());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringlog_wire::api::list_groups::{ListGroupsResponse, ListedGroup};
    use ringlog_wire::message::Message;

    use super::*;
    use crate::features::template::Template;

    /// Gives two groups to a ListGroups call with these further keys, and expands `{id[0]}{id}`.
    fn outcome(keys: &str, error_code: ErrorCode) -> Result<String, Failure> {
        let call: Call = toml::from_str(&format!("api = 'ListGroups'\n{keys}"))?;
        let groups = ["a", "b"].map(|id| ListedGroup { group_id: id.into(), ..Default::default() });
        let mut body = Vec::new();
        ListGroupsResponse { error_code, groups: groups.into(), ..Default::default() }
            .write(0, &mut body);
        let mut variables = Variables::default();
        Response::read(&call, 0, &body).accept(&mut variables)?;
        Template::from("{id[0]}{id}".to_string()).text(&variables)
    }

    #[test]
    fn a_response_has_to_be_what_the_step_demands() {
        let refused = ErrorCode::NotCoordinator;
        assert_eq!(outcome("save.id = 'groups.group_id'", ErrorCode::None).unwrap(), "ab");
        assert!(outcome("save.id = 'groups.typo'", ErrorCode::None).is_err());
        assert!(outcome("expect.groups = 2", ErrorCode::None).is_ok());
        assert!(outcome("expect.groups = 3", ErrorCode::None).is_err());
        assert!(outcome("", refused).is_err());
        assert!(outcome("error = 'NOT_COORDINATOR'", refused).is_ok());
        assert!(outcome("error = 'NOT_COORDINATOR'", ErrorCode::None).is_err());
    }
}
