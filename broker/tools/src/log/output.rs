//! Prints lines as `kind name=value …` or as JSON objects, and derives the exit code. Values are
//! JSON in both forms; bytes are a string if they are UTF-8, and else `{"hex":"…"}`.

use std::fmt::Display;
use std::io::{self, BufWriter, StdoutLock, Write};
use std::path::Path;
use std::process::ExitCode;

use ringlog_wire::value::Value;

const EXIT_DAMAGE: u8 = 1;
/// The exit code if a file could not be read. Usage errors have the same code.
const EXIT_UNREADABLE: u8 = 2;

/// Builds the fields of a line from `name: value` pairs.
macro_rules! fields {
    ($($name:ident: $value:expr),* $(,)?) => {
        Vec::from([$((stringify!($name), ringlog_wire::value::Value::from($value))),*])
    };
}
pub(super) use fields;

/// Standard output, and what was reported on it.
pub struct ReportWriter {
    writer: BufWriter<StdoutLock<'static>>,
    is_json: bool,
    /// The write error that ended the output, if any.
    closed: Option<io::Error>,
    damage: u64,
    unreadable: u64,
}

impl ReportWriter {
    pub fn new(is_json: bool) -> ReportWriter {
        let writer = BufWriter::new(io::stdout().lock());
        ReportWriter { writer, is_json, closed: None, damage: 0, unreadable: 0 }
    }

    /// Whether anybody still reads the lines.
    pub fn is_open(&self) -> bool {
        self.closed.is_none()
    }

    pub fn line(&mut self, kind: &str, fields: &[(&str, Value<'_>)]) {
        if self.is_open() {
            self.closed = self.write_line(kind, fields).err();
        }
    }

    fn write_line(&mut self, kind: &str, fields: &[(&str, Value<'_>)]) -> io::Result<()> {
        let out = &mut self.writer;
        if self.is_json { write!(out, "{{\"kind\":\"{kind}\"") } else { write!(out, "{kind}") }?;
        for (name, value) in fields {
            if self.is_json { write!(out, ",\"{name}\":") } else { write!(out, " {name}=") }?;
            write_value(out, value)?;
        }
        out.write_all(if self.is_json { b"}\n" } else { b"\n" })
    }

    /// Reports what is wrong at a byte position of a file, or with all of it.
    pub fn damage(&mut self, path: &Path, position: Option<u64>, what: impl Display) {
        self.damage += 1;
        self.finding("damage", path, position, &what);
    }

    /// Reports something unusual that is no damage.
    pub fn note(&mut self, path: &Path, position: Option<u64>, what: impl Display) {
        self.finding("note", path, position, &what);
    }

    fn finding(&mut self, kind: &str, path: &Path, position: Option<u64>, what: &dyn Display) {
        let mut fields = fields![path: path.display().to_string(), what: what.to_string()];
        fields.extend(position.map(|position| ("position", position.into())));
        self.line(kind, &fields);
    }

    /// Reports a failure to read `path`; [`io::ErrorKind::InvalidData`] means damage.
    pub fn check<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        match &result {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.damage(path, None, error);
            }
            Err(error) => {
                self.unreadable += 1;
                // Standard error may be closed too.
                let _ = writeln!(io::stderr(), "ringlog: {}: {error}", path.display());
            }
            Ok(_) => {}
        }
        result.ok()
    }

    pub fn summary(&mut self) {
        self.line("summary", &fields![damage: self.damage, unreadable: self.unreadable]);
    }

    /// Flushes. A reader that has seen enough (`| head`) is no failure.
    pub fn finish(mut self) -> ExitCode {
        let error = self.closed.take().or_else(|| self.writer.flush().err());
        if let Some(error) = error.filter(|it| it.kind() != io::ErrorKind::BrokenPipe) {
            self.check::<()>(Path::new("standard output"), Err(error));
        }
        match (self.damage, self.unreadable) {
            (0, 0) => ExitCode::SUCCESS,
            (0, _) => EXIT_UNREADABLE.into(),
            _ => EXIT_DAMAGE.into(),
        }
    }
}

fn write_value(out: &mut dyn Write, value: &Value<'_>) -> io::Result<()> {
    let comma = |index| if index == 0 { "" } else { "," };
    match value {
        Value::Null => write!(out, "null"),
        Value::Bool(value) => write!(out, "{value}"),
        Value::Integer(value) => write!(out, "{value}"),
        Value::Float(value) => Ok(serde_json::to_writer(out, value)?),
        Value::Text(text) => Ok(serde_json::to_writer(out, text)?),
        Value::Bytes(bytes) => match str::from_utf8(bytes) {
            Ok(text) => write_value(out, &text.into()),
            Err(_) => write!(out, "{{\"hex\":\"{}\"}}", hex::encode(bytes)),
        },
        Value::List(items) => {
            write!(out, "[")?;
            for (index, item) in items.iter().enumerate() {
                write!(out, "{}", comma(index))?;
                write_value(out, item)?;
            }
            write!(out, "]")
        }
        Value::Struct(fields) => {
            write!(out, "{{")?;
            for (index, (name, field)) in fields.iter().enumerate() {
                write!(out, "{}\"{name}\":", comma(index))?;
                write_value(out, field)?;
            }
            write!(out, "}}")
        }
    }
}
