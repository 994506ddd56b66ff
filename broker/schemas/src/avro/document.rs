//! The JSON of a schema: resolves its names as Java does, and prints it as Java does.
//!
//! The library can do neither. It refuses comments, a type that is used before its definition or
//! defined twice alike, and a type without a namespace inside one that has a namespace. It also
//! drops the properties of primitive types, which Kafka Connect needs.

use std::collections::{HashMap, HashSet};
use std::mem;

use indexmap::IndexSet;
use regex::Regex;
use ringlog_registry::{ResolvedSchema, SchemaMeaning};
use serde_json::Value;

use crate::format::{InvalidInput, invalid};
use crate::tree::{Json, Object};

const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
/// These keys are never properties of a type. Java drops them where they have no meaning.
const RESERVED: [&str; 9] =
    ["name", "namespace", "doc", "fields", "items", "values", "symbols", "size", "aliases"];
/// Stands for all other keys in a list of keys.
const PROPERTIES: &str = "*";
const FIELD_KEYS: [&str; 7] = ["name", "type", "doc", "default", "order", "aliases", PROPERTIES];

/// The keys of a kind of type, in the order in which Java prints them.
fn keys_of(kind: &str) -> Option<&'static [&'static str]> {
    Some(match kind {
        "record" | "error" => {
            &["type", "name", "namespace", "doc", "fields", PROPERTIES, "aliases"]
        }
        "enum" => {
            &["type", "name", "namespace", "doc", "symbols", "default", PROPERTIES, "aliases"]
        }
        "fixed" => &["type", "name", "namespace", "doc", "size", PROPERTIES, "aliases"],
        "array" => &["type", "items", PROPERTIES],
        "map" => &["type", "values", PROPERTIES],
        _ if PRIMITIVES.contains(&kind) => &["type", PROPERTIES],
        _ => return None,
    })
}

/// The order in which properties and aliases are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PropertyOrder {
    AsWritten,
    Sorted,
}

/// A schema in which each named type is replaced by its full name.
pub(super) struct AvroDocument {
    root: Json,
    definitions: TypeDefinitions,
    /// The names that the imports define.
    imported: HashSet<String>,
}

impl AvroDocument {
    pub fn read(schema: &ResolvedSchema) -> Result<AvroDocument, InvalidInput> {
        let mut definitions = TypeDefinitions::default();
        for import in &schema.imports {
            Json::parse(&import.text)
                .and_then(|mut json| definitions.extract(&mut json, ""))
                .map_err(|why| invalid!("in the reference {}: {why}", import.name))?;
        }
        let imported = definitions.declared.clone();
        let mut root = Json::parse(&schema.text)?;
        definitions.extract(&mut root, "")?;
        Ok(AvroDocument { root, definitions, imported })
    }

    /// The schema with full names, and with the definitions of the imported types.
    pub fn standalone(&self) -> Result<Value, InvalidInput> {
        let mut root = self.root.clone();
        self.definitions.insert(&mut root, &mut HashSet::new())?;
        Ok(serde_json::to_value(root)?)
    }

    /// The schema on one line, without the definitions of the imported types.
    pub fn text(&self, order: PropertyOrder) -> Result<String, InvalidInput> {
        let text = serde_json::to_string(&self.arranged(self.imported.clone(), order)?)?;
        // Definitions have moved to their first use, which may have made the text too deep.
        Json::parse(&text)?;
        Ok(text)
    }

    /// The schema on one line, with the definitions of the imported types.
    pub fn resolved_text(&self) -> Result<String, InvalidInput> {
        Ok(serde_json::to_string(&self.arranged(HashSet::new(), PropertyOrder::AsWritten)?)?)
    }

    /// All that the schema says, with its documentation, and wherever its types are defined.
    pub fn meaning(&self) -> Result<SchemaMeaning, InvalidInput> {
        self.arranged(HashSet::new(), PropertyOrder::Sorted)?.meaning()
    }

    /// The schema as Java prints it if it need not define the `known` types.
    fn arranged(
        &self,
        mut known: HashSet<String>,
        order: PropertyOrder,
    ) -> Result<Json, InvalidInput> {
        let mut root = self.root.clone();
        self.definitions.insert(&mut root, &mut known)?;
        arrange(&mut root, "", order)?;
        Ok(root)
    }
}

#[derive(Default)]
struct TypeDefinitions {
    by_name: HashMap<String, Json>,
    /// The names whose definition has at least begun.
    declared: HashSet<String>,
}

impl TypeDefinitions {
    /// Moves the definitions out of a type that lies in `namespace`, and leaves their full names.
    fn extract(&mut self, json: &mut Json, namespace: &str) -> Result<(), InvalidInput> {
        if let Json::Object(object) = json {
            let kind = required(object, "type")?.to_owned();
            let keys = keys_of(&kind).unwrap_or_default();
            object.retain(|key, _| keys.contains(&&**key) || !RESERVED.contains(&&**key));
            if keys.contains(&"name") {
                *json = Json::Text(self.define(mem::take(object), namespace)?);
                return Ok(());
            } else if keys.is_empty() || (object.len() == 1 && PRIMITIVES.contains(&&*kind)) {
                *json = Json::Text(kind);
            }
        }
        if let Json::Text(name) = json
            && !PRIMITIVES.contains(&name.as_str())
        {
            let full = full_name(name, namespace);
            if self.declared.contains(&full) || !self.declared.contains(name.as_str()) {
                *name = full;
            }
        }
        json.inner_types().into_iter().try_for_each(|it| self.extract(it, namespace))
    }

    /// Adds a record, an enum or a fixed type, and returns its full name.
    fn define(&mut self, mut object: Object, outer: &str) -> Result<String, InvalidInput> {
        let namespace = text(&object, "namespace").unwrap_or(outer);
        let name = full_name(required(&object, "name")?, namespace);
        if PRIMITIVES.contains(&name.as_str()) {
            return Err(invalid!("a type cannot have the name {name}"));
        }
        let (namespace, _) = split_name(&name);
        object.insert("name".into(), Json::Text(name.clone()));
        object.shift_remove("namespace");
        change_aliases(&mut object, PropertyOrder::AsWritten, |alias| full_name(alias, namespace))?;
        self.declared.insert(name.clone());

        let mut json = Json::Object(object);
        json.inner_types().into_iter().try_for_each(|it| self.extract(it, namespace))?;
        if let Some(earlier) = self.by_name.get(&name)
            && without_docs(earlier.clone())? != without_docs(json.clone())?
        {
            return Err(invalid!("the type {name} has two different definitions"));
        }
        self.by_name.entry(name.clone()).or_insert(json);
        Ok(name)
    }

    /// Replaces the first use of each name that is not `known` by its definition.
    fn insert(&self, json: &mut Json, known: &mut HashSet<String>) -> Result<(), InvalidInput> {
        if let Json::Text(name) = json
            && !PRIMITIVES.contains(&name.as_str())
            && known.insert(name.clone())
        {
            let definition = self.by_name.get(name.as_str());
            *json = definition.ok_or_else(|| invalid!("the type {name} is not defined"))?.clone();
        }
        json.inner_types().into_iter().try_for_each(|it| self.insert(it, known))
    }
}

fn without_docs(mut definition: Json) -> serde_json::Result<Value> {
    if let Json::Object(object) = &mut definition {
        object.shift_remove("doc");
        for field in fields(object) {
            field.shift_remove("doc");
        }
    }
    serde_json::to_value(definition)
}

/// Shortens the names in a type that lies in the namespace `outer`, and orders its keys.
fn arrange(json: &mut Json, outer: &str, order: PropertyOrder) -> Result<(), InvalidInput> {
    let mut inner = outer.to_owned();
    if let Json::Text(name) = json {
        *name = relative_name(name, outer);
    } else if let Json::Object(object) = json {
        if let Some(name) = text(object, "name").map(String::from) {
            let (namespace, short) = split_name(&name);
            object.insert("name".into(), Json::Text(short.into()));
            if namespace != outer {
                object.insert("namespace".into(), Json::Text(namespace.into()));
            }
            change_aliases(object, order, |alias| match split_name(alias) {
                ("", _) if !namespace.is_empty() => format!(".{alias}"),
                _ => relative_name(alias, namespace),
            })?;
            inner = namespace.into();
        }
        fields(object).into_iter().try_for_each(|field| arrange_field(field, order))?;
        let keys = keys_of(required(object, "type")?).unwrap_or_default();
        arrange_keys(object, keys, order);
    }
    json.inner_types().into_iter().try_for_each(|it| arrange(it, &inner, order))
}

fn arrange_field(field: &mut Object, order: PropertyOrder) -> Result<(), InvalidInput> {
    if let Some(sorting) = field.shift_remove("order") {
        let sorting = sorting.as_text().unwrap_or_default().to_lowercase();
        if sorting == "descending" || sorting == "ignore" {
            field.insert("order".into(), Json::Text(sorting));
        } else if sorting != "ascending" {
            return Err(invalid!("a field's order must be ascending, descending or ignore"));
        }
    }
    // Java turns the default "1.5" of a float into a number.
    let kind = field.get("type").and_then(|it| match it {
        Json::Object(object) => text(object, "type"),
        other => other.as_text(),
    });
    if matches!(kind, Some("float" | "double"))
        && let Some(Ok(number @ Json::Literal(_))) = text(field, "default").map(str::parse)
    {
        field.insert("default".into(), number);
    }
    change_aliases(field, order, str::to_owned)?;
    arrange_keys(field, &FIELD_KEYS, order);
    Ok(())
}

fn arrange_keys(object: &mut Object, keys: &[&str], order: PropertyOrder) {
    if text(object, "doc").is_none() {
        object.shift_remove("doc");
    }
    if order == PropertyOrder::Sorted {
        object.sort_keys();
    }
    let position = |key: &str| keys.iter().position(|it| *it == key);
    object.sort_by_cached_key(|key, _| position(key).or_else(|| position(PROPERTIES)));
}

/// Changes each alias, and drops repeated ones and an empty list.
fn change_aliases(
    object: &mut Object,
    order: PropertyOrder,
    change: impl Fn(&str) -> String,
) -> Result<(), InvalidInput> {
    let aliases: Option<IndexSet<String>> = match object.shift_remove("aliases") {
        None => return Ok(()),
        Some(Json::Array(list)) => list.iter().map(|it| it.as_text().map(&change)).collect(),
        Some(_) => None,
    };
    let mut aliases = aliases.ok_or_else(|| invalid!("aliases must be an array of strings"))?;
    if order == PropertyOrder::Sorted {
        aliases.sort();
    }
    if !aliases.is_empty() {
        object.insert("aliases".into(), Json::Array(aliases.into_iter().map(Json::Text).collect()));
    }
    Ok(())
}

/// The namespace of a full name, which may be empty, and its last part.
pub(super) fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').into()
    } else {
        format!("{namespace}.{name}")
    }
}

fn relative_name(name: &str, namespace: &str) -> String {
    let (own, short) = split_name(name);
    if own == namespace && keys_of(short).is_none() { short.into() } else { name.into() }
}

impl Json {
    fn parse(text: &str) -> Result<Json, InvalidInput> {
        if let Ok(json) = text.parse() {
            return Ok(json);
        }
        let string_or_comment = Regex::new(r#"("(?:[^"\\]|\\.)*")|//.*|/\*(?s:.)*?\*/"#);
        let text = string_or_comment.expect("the pattern is valid").replace_all(text, "$1");
        text.parse()
    }

    fn as_text(&self) -> Option<&str> {
        if let Json::Text(text) = self { Some(text) } else { None }
    }

    /// The types directly inside this type.
    fn inner_types(&mut self) -> Vec<&mut Json> {
        match self {
            Json::Array(branches) => branches.iter_mut().collect(),
            Json::Object(object) => match text(object, "type") {
                Some("array") => object.get_mut("items").into_iter().collect(),
                Some("map") => object.get_mut("values").into_iter().collect(),
                _ => fields(object).into_iter().filter_map(|it| it.get_mut("type")).collect(),
            },
            Json::Text(_) | Json::Literal(_) => Vec::new(),
        }
    }
}

fn fields(record: &mut Object) -> Vec<&mut Object> {
    let Some(Json::Array(fields)) = record.get_mut("fields") else { return Vec::new() };
    let fields = fields.iter_mut();
    fields.filter_map(|it| if let Json::Object(field) = it { Some(field) } else { None }).collect()
}

fn text<'a>(object: &'a Object, key: &str) -> Option<&'a str> {
    object.get(key)?.as_text()
}

fn required<'a>(object: &'a Object, key: &str) -> Result<&'a str, InvalidInput> {
    text(object, key).ok_or_else(|| invalid!("a type needs a string as its \"{key}\""))
}
