//! Encodes a [`Tree`] as the body of a request.
//!
//! A field of bytes takes a string, or one of these tables:
//!
//! | table | bytes |
//! |--|--|
//! | `{ count = 10, bytes = 100 }` | A record batch. `bytes` is the size of each value. |
//! | the same with `producer_id`, `epoch`, `sequence` | An idempotent batch. |
//! | the same with `transactional = true` | A batch of a transaction. |
//! | `{ subscription = ["topic"] }` | The metadata of a member of a classic group. |
//! | `{ salt = "text" }` | The salted password for SCRAM-SHA-256 with 4,096 iterations. |

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ringlog_testkit::schema::Schema;
use ringlog_testkit::{Failure, now_ms};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::consumer_protocol::ConsumerProtocolSubscription;
use ringlog_wire::edit::Field;
use ringlog_wire::sasl::scram::{ITERATIONS, ScramHash};

use super::connection::PASSWORD;
use super::template::Scalar;
use super::tree::Tree;

/// The keys of a table that stands for a record batch.
const BATCH_KEYS: [&str; 6] =
    ["count", "bytes", "producer_id", "epoch", "sequence", "transactional"];

/// The body of a request. A field that `tree` lacks has its default.
pub fn encode(schema: &Schema, version: i16, tree: &Tree<'_>) -> Result<Vec<u8>, Failure> {
    let mut cursor = Cursor { root: tree, arrays: Vec::new() };
    let mut result = Ok(());
    let body = (schema.request)(version, &mut |path, field| {
        if let Err(failure) = cursor.fill(path, field) {
            result = Err(format!("{}: {failure}", path.join(".")));
        }
    });
    result?;
    Ok(body)
}

/// The highest of `versions` that has every field of `tree`.
pub fn highest_version(
    schema: &Schema,
    versions: RangeInclusive<i16>,
    tree: &Tree<'_>,
) -> Result<i16, Failure> {
    let mut complaint = None;
    for version in versions.rev() {
        match unknown_field(tree, "", &Fields::of(schema, version)) {
            None => return Ok(version),
            Some(path) => complaint.get_or_insert(format!("version {version} has no field {path}")),
        };
    }
    Err(complaint.unwrap_or_else(|| "the broker does not serve this version".into()).into())
}

/// The dotted paths that one version of a request has.
#[derive(Default)]
struct Fields {
    all: BTreeSet<String>,
    /// The fields that hold values, and not structs.
    leaves: BTreeSet<String>,
}

impl Fields {
    fn of(schema: &Schema, version: i16) -> Self {
        let mut fields = Self::default();
        (schema.request)(version, &mut |path, field| {
            let names: Vec<&str> = path.iter().map(|name| plain_name(name)).collect();
            fields.all.extend((1..=names.len()).map(|length| names[..length].join(".")));
            match field {
                Field::Length(length) => *length = 1,
                Field::IsPresent(is_present) => *is_present = true,
                _ => drop(fields.leaves.insert(names.join("."))),
            }
        });
        fields
    }
}

/// The name of a field that is a keyword in Rust, without its escape.
fn plain_name(name: &str) -> &str {
    name.strip_prefix("r#").unwrap_or(name)
}

fn unknown_field(tree: &Tree<'_>, path: &str, known: &Fields) -> Option<String> {
    match tree {
        Tree::List(elements) => elements.iter().find_map(|tree| unknown_field(tree, path, known)),
        Tree::Struct(fields) if !known.leaves.contains(path) => {
            for (name, field) in fields {
                let path =
                    if path.is_empty() { name.to_string() } else { format!("{path}.{name}") };
                if !known.all.contains(&path) {
                    return Some(path);
                }
                if let Some(unknown) = unknown_field(field, &path, known) {
                    return Some(unknown);
                }
            }
            None
        }
        _ => None,
    }
}

/// Follows an editor's walk through a message in the tree.
struct Cursor<'a> {
    root: &'a Tree<'a>,
    /// The arrays that the walk is in, from the outermost one.
    arrays: Vec<OpenArray<'a>>,
}

struct OpenArray<'a> {
    path: Vec<&'static str>,
    elements: &'a [Tree<'a>],
    index: usize,
    /// An editor is not told where an element ends. But each element begins with the same kind of
    /// value at the same path, and that pair occurs only once in an element.
    first_value: Option<(Vec<&'static str>, ValueKind)>,
}

/// The values that an editor can get at one path.
#[derive(Clone, Copy, PartialEq)]
enum ValueKind {
    Presence,
    Length,
    Content,
}

impl<'a> Cursor<'a> {
    /// Moves on to the next value of the message, and returns what the tree has for it.
    fn advance(&mut self, path: &[&'static str], field: &Field<'_>) -> Option<&'a Tree<'a>> {
        let kind = match field {
            Field::IsPresent(_) => ValueKind::Presence,
            Field::Length(_) => ValueKind::Length,
            _ => ValueKind::Content,
        };
        for depth in 0..self.arrays.len() {
            let array = &mut self.arrays[depth];
            if !path.starts_with(&array.path) {
                self.arrays.truncate(depth);
                break;
            }
            match &array.first_value {
                None => array.first_value = Some((path.to_vec(), kind)),
                Some((first_path, first_kind)) if *first_kind == kind && first_path == path => {
                    array.index += 1;
                    self.arrays.truncate(depth + 1);
                    break;
                }
                Some(_) => {}
            }
        }
        let (mut tree, rest) = match self.arrays.last() {
            Some(array) => (&array.elements[array.index], &path[array.path.len()..]),
            None => (self.root, path),
        };
        for name in rest {
            tree = tree.field(plain_name(name))?;
        }
        Some(tree)
    }

    fn fill(&mut self, path: &[&'static str], field: Field<'_>) -> Result<(), Failure> {
        let Some(tree) = self.advance(path, &field) else { return Ok(()) };
        match (field, tree) {
            (Field::IsPresent(is_present), _) => {
                *is_present = !matches!(tree, Tree::Scalar(Scalar::Text(text)) if text == "null");
            }
            (Field::Length(length), Tree::List(elements)) => {
                *length = elements.len();
                if !elements.is_empty() {
                    let path = path.to_vec();
                    self.arrays.push(OpenArray { path, elements, index: 0, first_value: None });
                }
            }
            (Field::Bool(flag), Tree::Bool(value)) => *flag = *value,
            (Field::Float(number), Tree::Float(value)) => *number = *value,
            (Field::Float(number), _) => *number = tree.scalar()?.integer()? as f64,
            (Field::Integer(number), _) => *number = tree.scalar()?.integer()?,
            (Field::Text(text), _) => *text = tree.scalar()?.to_string(),
            (Field::Id(id), _) => *id = tree.scalar()?.to_string().parse()?,
            (Field::Bytes(bytes), _) => *bytes = bytes_of(tree)?,
            (Field::Length(_), _) => return Err("this field takes an array".into()),
            (Field::Bool(_), _) => return Err("this field takes true or false".into()),
            (Field::Error(_), _) => return Err("a request cannot have an error code".into()),
        }
        Ok(())
    }
}

fn bytes_of(tree: &Tree<'_>) -> Result<Vec<u8>, Failure> {
    if let Some(Tree::List(names)) = tree.field("subscription") {
        let mut subscription = ConsumerProtocolSubscription::default();
        for name in names {
            subscription.topics.push(name.scalar()?.to_string());
        }
        return Ok(subscription.to_bytes(0));
    }
    if let Some(salt) = tree.field("salt") {
        let salt = bytes_of(salt)?;
        return Ok(ScramHash::Sha256.salt_password(
            PASSWORD.as_bytes(),
            &salt,
            *ITERATIONS.start(),
        ));
    }
    match tree {
        Tree::Struct(fields) => match fields.iter().find(|(key, _)| !BATCH_KEYS.contains(key)) {
            Some((key, _)) => Err(format!("a record batch has no `{key}`").into()),
            None => batch(tree),
        },
        Tree::Scalar(Scalar::Bytes(bytes)) => Ok(bytes.clone()),
        other => Ok(other.scalar()?.to_string().into_bytes()),
    }
}

fn batch(tree: &Tree<'_>) -> Result<Vec<u8>, Failure> {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id: integer_or(tree, "producer_id", -1)?,
        producer_epoch: integer_or(tree, "epoch", -1)?.try_into()?,
        base_sequence: integer_or(tree, "sequence", -1)?.try_into()?,
        transactional: matches!(tree.field("transactional"), Some(Tree::Bool(true))),
        ..BatchOptions::default()
    });
    let value = vec![b'v'; integer_or(tree, "bytes", 100)?.try_into()?];
    let timestamp = now_ms();
    for _ in 0..integer_or(tree, "count", 1)?.max(1) {
        builder.push(timestamp, Some(b"key"), Some(&value), &[]);
    }
    Ok(builder.finish())
}

fn integer_or(tree: &Tree<'_>, name: &str, default: i64) -> Result<i64, Failure> {
    tree.field(name).map_or(Ok(default), |field| field.scalar()?.integer())
}

#[cfg(test)]
mod tests {
    use ringlog_testkit::schema;
    use ringlog_wire::api::{Api, describe_producers, metadata, offset_commit, produce};
    use ringlog_wire::batch::Batch;
    use ringlog_wire::message::Message;

    use super::*;
    use crate::features::template::Variables;
    use crate::features::tree::Pattern;

    fn build<M: Message>(api: &Api, fields: &str) -> Result<(i16, M), Failure> {
        let pattern: Pattern = toml::from_str(fields)?;
        let tree = pattern.expand(&mut Variables::default())?;
        let version = highest_version(schema::of(api), api.versions(), &tree)?;
        Ok((version, M::read(version, &encode(schema::of(api), version, &tree)?)?))
    }

    #[test]
    fn nested_arrays_are_filled_element_by_element() {
        let fields = "topics = [
            { each = 2, name = 't{j}', partition_indexes = [{ each = 'j+1', value = '{k*10+j}' }] },
            { name = 'empty' },
            { partition_indexes = [7, 8] },
        ]";
        let (_, request): (_, describe_producers::DescribeProducersRequest) =
            build(&describe_producers::API, fields).unwrap();
        let topics: Vec<(&str, &[i32])> =
            request.topics.iter().map(|topic| (&*topic.name, &*topic.partition_indexes)).collect();
        assert_eq!(topics, [("t0", &[0][..]), ("t1", &[10, 11]), ("empty", &[]), ("", &[7, 8])]);
    }

    #[test]
    fn the_version_is_the_highest_that_has_all_fields() {
        let commit =
            |fields| build::<offset_commit::OffsetCommitRequest>(&offset_commit::API, fields);
        assert_eq!(commit("group_id = 'g'").unwrap().0, offset_commit::API.max);
        assert_eq!(commit("topics = [{ name = 't' }]").unwrap().0, 9);
        let failure = commit("topics = [{ nmae = 't' }]").unwrap_err().to_string();
        assert!(failure.ends_with("has no field topics.nmae"), "{failure}");
        let failure = commit("topics = 't'").unwrap_err().to_string();
        assert_eq!(failure, "topics: this field takes an array");
    }

    #[test]
    fn null_differs_from_a_missing_field() {
        let topics = |fields| build::<metadata::MetadataRequest>(&metadata::API, fields).unwrap();
        assert_eq!(topics("topics = 'null'").1.topics, None);
        assert_eq!(topics("").1.topics, Some(Vec::new()));
    }

    #[test]
    fn a_table_becomes_a_record_batch() {
        let fields = "topic_data = [{ partition_data = [{ records = { count = 3, epoch = 2 } }] }]";
        let (_, request): (_, produce::ProduceRequest) = build(&produce::API, fields).unwrap();
        let records = request.topic_data[0].partition_data[0].records.as_ref().unwrap();
        let header = *Batch::parse(records).unwrap().0.header();
        assert_eq!((header.records_count, header.producer_epoch), (3, 2));
    }
}
