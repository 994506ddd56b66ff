//! Requests that are written as one line, such as `Heartbeat group_id=g generation_id=1`.

use std::io::Write;

use ringlog_wire::client::encode_request;
use ringlog_wire::edit::Field;
use ringlog_wire::{ErrorCode, header};

use crate::actor::named;
use crate::common::{Client, eventually};

/// Sends a request in its newest version, or in `version=N`. Fields that the line does not name
/// keep their defaults. An array has one element if the line names it, and none with `name=[]`.
/// Returns a function that waits for the response, and gives its first error.
pub fn send(client: &mut Client, line: &str) -> impl FnOnce(&mut Client) -> ErrorCode + use<> {
    let words = Vec::from_iter(line.split(' ').map(|it| it.split_once('=').unwrap_or((it, ""))));
    let value_of = |name: &str| words.iter().find(|it| it.0 == name).map(|it| it.1);
    let schema = named(words[0].0);
    let version = value_of("version").map_or(schema.api.max, |it| it.parse().unwrap());
    let body = (schema.request)(version, &mut |path, field| {
        let Some(value) = value_of(path[path.len() - 1]) else { return };
        match field {
            Field::Bool(it) | Field::IsPresent(it) => *it = true,
            Field::Length(it) => *it = usize::from(value != "[]"),
            Field::Integer(it) => *it = value.parse().unwrap(),
            Field::Id(it) => *it = value.parse().unwrap(),
            Field::Text(it) => *it = value.into(),
            field => panic!("a line cannot set {field:?}"),
        }
    });
    let frame = encode_request(schema.api, version, 1, None, |out| out.extend(body));
    client.stream.write_all(&frame).expect("the broker reads");
    move |client| {
        let frame = client.frame().expect("an answer");
        let mut error = ErrorCode::None;
        let (_, body) = header::parse_response(schema.api, version, &frame).expect("a header");
        (schema.response)(version, body, &mut |_, field| match field {
            Field::Error(code) if error.is_none() => error = *code,
            _ => {}
        });
        error
    }
}

/// Sends a request, and returns the first error of its response.
pub fn call(client: &mut Client, line: &str) -> ErrorCode {
    send(client, line)(client)
}

/// Repeats a request until it succeeds.
pub fn insist(client: &mut Client, line: &str) {
    eventually(line, || call(client, line).is_none().then_some(()));
}
