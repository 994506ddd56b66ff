//! Runs a table of compatibility cases. A case is a paragraph of four lines: a schema, a changed
//! schema, the verdict if the changed one is the reader, and the verdict if it is the writer. A
//! verdict is `ok`, or a part of the reasons. Lines that begin with `#` are comments.

use crate::format::ParsedSchema;

pub(crate) fn run<S: ParsedSchema>(table: &str, parse: fn(&str) -> S) {
    let mut failures = Vec::new();
    for case in table.split("\n\n") {
        let lines: Vec<_> = case.lines().filter(|it| !it.starts_with('#')).collect();
        let [old, new, backward, forward] = lines[..] else { panic!("malformed: {case}") };
        for (reader, writer, expected) in
            [(new, old, backward), (old, new, forward), (new, new, "ok")]
        {
            let found = parse(reader).check(&parse(writer));
            let is_right = match expected {
                "ok" => found.is_empty(),
                _ => found.iter().any(|it| it.to_string().contains(expected)),
            };
            if !is_right {
                failures.push(format!("{case}\nexpected `{expected}`, found {found:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
