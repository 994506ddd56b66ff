//! Reads a schema and its references into nodes that each say one thing, whatever the draft. For
//! example, `{"type": "string", "enum": ["a"]}` becomes all of a type and a list of values.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use jsonschema::Draft;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use regex_syntax::ast::ErrorKind::{ClassUnclosed, GroupUnclosed, GroupUnopened};
use regex_syntax::ast::parse::Parser;
use ringlog_registry::ResolvedSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::Url;

use crate::format::{InvalidInput, invalid};

/// The address of a schema that has no `$id`.
pub(super) const MAIN_URL: &str = "registry:///";

/// The draft that a document names. Without a known one it is draft 7, as in Confluent's registry.
pub(super) fn draft_of(document: &Value) -> Draft {
    match Draft::Draft7.detect(document) {
        Draft::Unknown => Draft::Draft7,
        draft => draft,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeId(usize);

const ANYTHING: NodeId = NodeId(0);
const NOTHING: NodeId = NodeId(1);

pub(super) enum SchemaNode {
    Anything,
    Nothing,
    Ref(NodeId),
    Typed(JsonType, Rc<ValidationKeywords>),
    Values(Vec<Value>),
    AllOf(Vec<NodeId>),
    AnyOf(Vec<NodeId>),
    OneOf(Vec<NodeId>),
    Not(NodeId),
    /// An `if`, whose content is not compared.
    Condition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum JsonType {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    Array,
    Object,
}

impl JsonType {
    /// The keywords of this type's lower and upper limits.
    pub fn limits(self) -> &'static [[&'static str; 2]] {
        match self {
            JsonType::Null | JsonType::Boolean => &[],
            JsonType::Integer | JsonType::Number => {
                &[["minimum", "maximum"], ["exclusiveMinimum", "exclusiveMaximum"]]
            }
            JsonType::String => &[["minLength", "maxLength"]],
            JsonType::Array => &[["minItems", "maxItems"], ["minContains", "maxContains"]],
            JsonType::Object => &[["minProperties", "maxProperties"]],
        }
    }
}

/// In a schema without `type`, these keywords imply one, and so do a type's limits.
const IMPLIED_TYPES: [(JsonType, &str); 4] = [
    (JsonType::Number, "multipleOf"),
    (JsonType::String, "pattern"),
    (JsonType::Array, "items prefixItems additionalItems unevaluatedItems uniqueItems"),
    (
        JsonType::Object,
        "properties patternProperties additionalProperties unevaluatedProperties required \
         dependencies dependentRequired dependentSchemas",
    ),
];

/// The constraints that apply to values of a certain type.
pub(super) struct ValidationKeywords {
    pub limits: BTreeMap<&'static str, f64>,
    pub multiple_of: Option<f64>,
    pub pattern: Option<String>,
    pub has_unique_items: bool,
    pub first_items: Vec<NodeId>,
    pub other_items: NodeId,
    pub properties: BTreeMap<String, NodeId>,
    pub pattern_properties: BTreeMap<String, NodeId>,
    pub other_properties: NodeId,
    pub required: BTreeSet<String>,
    /// The properties that have a `default`.
    pub defaulted: BTreeSet<String>,
    pub dependent_names: BTreeMap<String, BTreeSet<String>>,
    pub dependent_schemas: BTreeMap<String, NodeId>,
}

pub(super) struct SchemaGraph {
    nodes: Vec<SchemaNode>,
    pub main: NodeId,
    /// The schema and the references that it uses, at the addresses where it expects them. The
    /// addresses inside them are escaped.
    pub documents: HashMap<Url, Value>,
}

impl SchemaGraph {
    pub fn new(schema: &ResolvedSchema) -> Result<SchemaGraph, InvalidInput> {
        let main = serde_json::from_str(&schema.text)?;
        let mut imports = BTreeMap::new();
        for import in &schema.imports {
            let document = serde_json::from_str::<Value>(&import.text)
                .map_err(|error| invalid!("the reference {}: {error}", import.name))?;
            imports.insert(&*import.name, document);
        }
        let nodes = vec![SchemaNode::Anything, SchemaNode::Nothing];
        let mut loader = GraphLoader { nodes, ..GraphLoader::default() };
        let main = loader.document(&main, main_url(), "")?;
        while let Some(link) = loader.links.pop() {
            let target = loader.follow(&link, &imports)?;
            loader.nodes[link.node.0] = SchemaNode::Ref(target);
        }
        let mut documents = HashMap::new();
        for (url, document) in loader.documents {
            documents.insert(url, with_escaped_addresses(document, &loader.loaded));
        }
        let graph = SchemaGraph { nodes: loader.nodes, main, documents };
        let mut visits = vec![VisitState::NotYet; graph.nodes.len()];
        if (0..graph.nodes.len()).any(|index| graph.leads_to_circle(NodeId(index), &mut visits)) {
            return Err(invalid!("a $ref leads in a circle that enters no property and no item"));
        }
        Ok(graph)
    }

    /// The node with this id, or the one to which it refers.
    pub fn node(&self, id: NodeId) -> &SchemaNode {
        match &self.nodes[id.0] {
            SchemaNode::Ref(target) => self.node(*target),
            node => node,
        }
    }

    /// Whether checking a value against this node would never end.
    fn leads_to_circle(&self, id: NodeId, visits: &mut [VisitState]) -> bool {
        if visits[id.0] != VisitState::NotYet {
            return visits[id.0] == VisitState::Begun;
        }
        let for_same_value = match &self.nodes[id.0] {
            SchemaNode::Ref(next) | SchemaNode::Not(next) => vec![*next],
            SchemaNode::AllOf(next) | SchemaNode::AnyOf(next) | SchemaNode::OneOf(next) => {
                next.clone()
            }
            SchemaNode::Typed(_, keywords) => {
                keywords.dependent_schemas.values().copied().collect()
            }
            SchemaNode::Anything
            | SchemaNode::Nothing
            | SchemaNode::Values(_)
            | SchemaNode::Condition => Vec::new(),
        };
        visits[id.0] = VisitState::Begun;
        let has_circle = for_same_value.into_iter().any(|it| self.leads_to_circle(it, visits));
        visits[id.0] = VisitState::Ended;
        has_circle
    }
}

#[derive(Clone, Copy, PartialEq)]
enum VisitState {
    NotYet,
    Begun,
    Ended,
}

fn main_url() -> Url {
    Url::parse(MAIN_URL).expect("the constant is a URL")
}

/// A value in a document.
#[derive(Clone)]
struct JsonLocation<'a> {
    value: &'a Value,
    /// Where the value is, for errors.
    path: String,
    /// What a relative `$ref` starts from.
    base: Url,
    draft: Draft,
}

impl<'a> JsonLocation<'a> {
    fn child(&self, name: &str, value: &'a Value) -> JsonLocation<'a> {
        JsonLocation { value, path: format!("{}/{name}", self.path), ..self.clone() }
    }

    fn get(&self, keyword: &str) -> Option<JsonLocation<'a>> {
        self.value.get(keyword).map(|value| self.child(keyword, value))
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, InvalidInput> {
        T::deserialize(self.value).map_err(|error| invalid!("{}: {error}", self.path))
    }

    fn read<T: DeserializeOwned>(&self, keyword: &str) -> Result<Option<T>, InvalidInput> {
        self.get(keyword).map(|it| it.parse()).transpose()
    }

    fn members(&self, keyword: &str) -> Result<BTreeMap<String, JsonLocation<'a>>, InvalidInput> {
        let Some(place) = self.get(keyword) else { return Ok(BTreeMap::new()) };
        let members = place.value.as_object().ok_or_else(|| place.is_not("an object"))?;
        Ok(members.iter().map(|(name, value)| (name.clone(), place.child(name, value))).collect())
    }

    fn address(&self, relative: &str) -> Option<Url> {
        // Nothing but a fragment can be relative to a URN.
        self.base.join(relative).or_else(|_| main_url().join(relative)).ok()
    }

    fn is_not(&self, expected: &str) -> InvalidInput {
        invalid!("{} must be {expected}", self.path)
    }
}

/// A copy of `value` in which the addresses of `schemas` are strict URIs, as the validator demands.
/// Generators write names such as `#/definitions/Page«Order»`.
fn with_escaped_addresses(value: &Value, schemas: &HashMap<*const Value, NodeId>) -> Value {
    const FORBIDDEN: AsciiSet = {
        let brackets = CONTROLS.add(b'<').add(b'>').add(b'[').add(b']').add(b'{').add(b'}');
        brackets.add(b' ').add(b'"').add(b'\\').add(b'^').add(b'`').add(b'|')
    };
    match value {
        Value::Array(items) => {
            items.iter().map(|item| with_escaped_addresses(item, schemas)).collect()
        }
        Value::Object(members) => {
            let is_schema = schemas.contains_key(&std::ptr::from_ref(value));
            let mut copy = serde_json::Map::new();
            for (name, member) in members {
                let member = match (name.as_str(), member) {
                    ("$ref" | "$id" | "id", Value::String(address)) if is_schema => {
                        utf8_percent_encode(address, &FORBIDDEN).to_string().into()
                    }
                    _ => with_escaped_addresses(member, schemas),
                };
                copy.insert(name.clone(), member);
            }
            copy.into()
        }
        scalar => scalar.clone(),
    }
}

/// A `$ref` that has not been followed yet. Its target's `$id` may come later in the document.
struct UnresolvedRef<'a> {
    node: NodeId,
    target: String,
    place: JsonLocation<'a>,
}

#[derive(Default)]
struct GraphLoader<'a> {
    nodes: Vec<SchemaNode>,
    loaded: HashMap<*const Value, NodeId>,
    /// The documents, and the schemas that have an `$id` or an anchor.
    named: HashMap<Url, JsonLocation<'a>>,
    documents: HashMap<Url, &'a Value>,
    links: Vec<UnresolvedRef<'a>>,
}

impl<'a> GraphLoader<'a> {
    fn document(&mut self, value: &'a Value, url: Url, name: &str) -> Result<NodeId, InvalidInput> {
        let draft = draft_of(value);
        let place = JsonLocation { value, path: format!("{name}#"), base: url.clone(), draft };
        self.documents.insert(url.clone(), value);
        self.named.insert(url, place.clone());
        self.schema(place)
    }

    fn follow(
        &mut self,
        link: &UnresolvedRef<'a>,
        imports: &'a BTreeMap<&str, Value>,
    ) -> Result<NodeId, InvalidInput> {
        let UnresolvedRef { target, place, .. } = link;
        let missing = || invalid!("{}: {target} is not in the schema or a reference", place.path);
        let (file, fragment) = target.split_once('#').unwrap_or((target, ""));
        let url = if file.is_empty() { Some(place.base.clone()) } else { place.address(file) };
        let mut url = url.ok_or_else(missing)?;
        if !self.named.contains_key(&url) {
            let is_meant = |name: &str| {
                [place.address(name), main_url().join(name).ok()].contains(&Some(url.clone()))
            };
            let import = imports.iter().find(|(name, value)| {
                is_meant(name) || value["$id"].as_str() == Some(url.as_str())
            });
            let (name, value) = import.ok_or_else(missing)?;
            self.document(value, url.clone(), name)?;
        }
        let document = &self.named[&url];
        let pointer = percent_decode_str(fragment).decode_utf8_lossy();
        let found = if let Some(value) = document.value.pointer(&pointer) {
            JsonLocation { value, path: format!("{}{pointer}", document.path), ..document.clone() }
        } else {
            url = document.value["$id"].as_str().and_then(|id| url.join(id).ok()).unwrap_or(url);
            url.set_fragment(Some(fragment));
            self.named.get(&url).ok_or_else(missing)?.clone()
        };
        self.schema(found)
    }

    fn schema(&mut self, mut place: JsonLocation<'a>) -> Result<NodeId, InvalidInput> {
        match place.value {
            Value::Bool(true) => return Ok(ANYTHING),
            Value::Bool(false) => return Ok(NOTHING),
            Value::Object(_) => {}
            _ => return Err(place.is_not("a schema, which is an object, true or false")),
        }
        if let Some(&id) = self.loaded.get(&std::ptr::from_ref(place.value)) {
            return Ok(id);
        }
        self.note_names(&mut place);
        self.members(&place, "definitions")?;
        self.members(&place, "$defs")?;
        let mut parts = Vec::new();
        if let Some(target) = place.read("$ref")? {
            let node = self.add(SchemaNode::Nothing);
            self.links.push(UnresolvedRef { node, target, place: place.clone() });
            parts.push(node);
        }
        // Up to draft 7, the keywords beside a `$ref` mean nothing.
        if parts.is_empty() || place.draft > Draft::Draft7 {
            let constraints = self.constraints(&place)?;
            parts.extend(constraints.into_iter().map(|it| self.add(it)));
        }
        let id = match parts[..] {
            [] => ANYTHING,
            [only] => only,
            _ => self.add(SchemaNode::AllOf(parts)),
        };
        self.loaded.insert(place.value, id);
        Ok(id)
    }

    /// Notes the names by which a `$ref` can reach a schema. An `$id` also becomes its base.
    fn note_names(&mut self, place: &mut JsonLocation<'a>) {
        let id = place.value[if place.draft == Draft::Draft4 { "id" } else { "$id" }].as_str();
        let id = id.map(|it| it.trim_end_matches('#').to_string());
        let anchors = ["$anchor", "$dynamicAnchor"]
            .map(|keyword| place.value[keyword].as_str().map(|it| format!("#{it}")));
        for name in [id].into_iter().chain(anchors).flatten() {
            let Some(url) = place.address(&name) else { continue };
            if url.fragment().is_none() {
                place.base = url.clone();
            }
            self.named.entry(url).or_insert_with(|| place.clone());
        }
    }

    fn constraints(&mut self, place: &JsonLocation<'a>) -> Result<Vec<SchemaNode>, InvalidInput> {
        let keywords = Rc::new(self.keywords(place)?);
        let typed = |kind| SchemaNode::Typed(kind, Rc::clone(&keywords));
        let mut nodes = Vec::new();
        match place.get("type") {
            Some(list) if list.value.is_array() => {
                let kinds = list.parse::<Vec<JsonType>>()?.into_iter();
                nodes.push(SchemaNode::AnyOf(kinds.map(|it| self.add(typed(it))).collect()));
            }
            Some(kind) => nodes.push(typed(kind.parse()?)),
            None => {
                for (kind, names) in IMPLIED_TYPES {
                    let mut names = names.split(' ').chain(kind.limits().concat());
                    if names.any(|it| place.value.get(it).is_some()) {
                        nodes.push(typed(kind));
                    }
                }
            }
        }
        nodes.extend(place.read("enum")?.map(SchemaNode::Values));
        nodes.extend(place.read("const")?.map(|it| SchemaNode::Values(vec![it])));
        nodes.extend(self.list(place, "allOf")?.map(SchemaNode::AllOf));
        nodes.extend(self.list(place, "anyOf")?.map(SchemaNode::AnyOf));
        nodes.extend(self.list(place, "oneOf")?.map(SchemaNode::OneOf));
        nodes.extend(self.one(place, "not")?.map(SchemaNode::Not));
        nodes.extend(self.one(place, "if")?.map(|_| SchemaNode::Condition));
        for not_compared in ["then", "else", "contains", "propertyNames"] {
            self.one(place, not_compared)?;
        }
        Ok(nodes)
    }

    fn keywords(&mut self, place: &JsonLocation<'a>) -> Result<ValidationKeywords, InvalidInput> {
        let [first_items, other_items] = if place.value["items"].is_array() {
            ["items", "additionalItems"]
        } else {
            ["prefixItems", "items"]
        };
        let mut defaulted = place.members("properties")?;
        defaulted.retain(|_, it| it.value.get("default").is_some());
        let mut keywords = ValidationKeywords {
            limits: limits(place)?,
            multiple_of: place.read("multipleOf")?,
            pattern: place.read("pattern")?,
            has_unique_items: place.read("uniqueItems")?.unwrap_or(false),
            first_items: self.list(place, first_items)?.unwrap_or_default(),
            other_items: self.others(place, other_items, "unevaluatedItems")?,
            properties: self.members(place, "properties")?,
            pattern_properties: self.members(place, "patternProperties")?,
            other_properties: self.others(
                place,
                "additionalProperties",
                "unevaluatedProperties",
            )?,
            required: place.read("required")?.unwrap_or_default(),
            defaulted: defaulted.into_keys().collect(),
            dependent_names: place.read("dependentRequired")?.unwrap_or_default(),
            dependent_schemas: self.members(place, "dependentSchemas")?,
        };
        for (name, dependent) in place.members("dependencies")? {
            if dependent.value.is_array() {
                keywords.dependent_names.insert(name, dependent.parse()?);
            } else {
                keywords.dependent_schemas.insert(name, self.schema(dependent)?);
            }
        }
        // Dialects of regular expressions differ, but they agree that brackets come in pairs.
        for pattern in keywords.pattern.iter().chain(keywords.pattern_properties.keys()) {
            if let Err(error) = Parser::new().parse(pattern)
                && matches!(error.kind(), ClassUnclosed | GroupUnclosed | GroupUnopened)
            {
                return Err(invalid!("{}: {} in the pattern {pattern}", place.path, error.kind()));
            }
        }
        Ok(keywords)
    }

    /// The schema for the items or properties that have none of their own.
    fn others(
        &mut self,
        place: &JsonLocation<'a>,
        keyword: &str,
        fallback: &str,
    ) -> Result<NodeId, InvalidInput> {
        Ok(self.one(place, keyword)?.or(self.one(place, fallback)?).unwrap_or(ANYTHING))
    }

    fn one(
        &mut self,
        place: &JsonLocation<'a>,
        keyword: &str,
    ) -> Result<Option<NodeId>, InvalidInput> {
        place.get(keyword).map(|it| self.schema(it)).transpose()
    }

    fn list(
        &mut self,
        place: &JsonLocation<'a>,
        keyword: &str,
    ) -> Result<Option<Vec<NodeId>>, InvalidInput> {
        let Some(list) = place.get(keyword) else { return Ok(None) };
        let items = list.value.as_array().ok_or_else(|| list.is_not("an array"))?;
        let items = items.iter().enumerate().map(|(index, it)| list.child(&index.to_string(), it));
        items.map(|it| self.schema(it).map(Some)).collect()
    }

    fn members(
        &mut self,
        place: &JsonLocation<'a>,
        keyword: &str,
    ) -> Result<BTreeMap<String, NodeId>, InvalidInput> {
        place.members(keyword)?.into_iter().map(|(name, it)| Ok((name, self.schema(it)?))).collect()
    }

    fn add(&mut self, node: SchemaNode) -> NodeId {
        self.nodes.push(node);
        NodeId(self.nodes.len() - 1)
    }
}

fn limits(place: &JsonLocation) -> Result<BTreeMap<&'static str, f64>, InvalidInput> {
    let mut limits = BTreeMap::new();
    for &keyword in IMPLIED_TYPES.iter().flat_map(|(kind, _)| kind.limits().as_flattened()) {
        let limit = match (keyword.strip_prefix("exclusive"), &place.value[keyword]) {
            // In draft 4, `"exclusiveMinimum": true` qualifies `minimum`.
            (Some(plain), Value::Bool(true)) => place.read(&plain.to_lowercase())?,
            (Some(_), Value::Bool(false)) => None,
            _ => place.read::<f64>(keyword)?,
        };
        limits.extend(limit.map(|it| (keyword, it)));
    }
    Ok(limits)
}
