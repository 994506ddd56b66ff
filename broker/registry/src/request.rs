//! Turns an HTTP request into a typed one, and says which right it needs.

use std::str::FromStr;

use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, RegistryErrorCode, refuse};
use crate::record::has_context;
use crate::rights::RegistryRight;
use crate::schema::{Guid, Schema, SchemaFormat, SchemaId};
use crate::settings::{CompatibilityConfig, RegistryMode};
use crate::versions::VersionFilter;

/// The largest body in bytes. It exceeds the largest record, to allow for white space and base64.
pub const BODY_BYTES_MAX: usize = 2 << 20;
/// The longest subject in bytes: enough for a topic's name and the full name of a type.
const SUBJECT_BYTES_MAX: usize = 1000;
/// The first segments of the API's paths, including those that only get an error.
const ROOTS: [&str; 9] = [
    "subjects",
    "schemas",
    "compatibility",
    "config",
    "mode",
    "contexts",
    "exporters",
    "associations",
    "dek-registry",
];

/// A well-formed request.
#[derive(Clone, Debug)]
pub struct RegistryRequest {
    pub(crate) call: RegistryCall,
    pub(crate) options: QueryOptions,
}

#[derive(Clone, Debug)]
pub(crate) enum RegistryCall {
    Formats,
    Contexts,
    Subjects,
    Schemas,
    Id(SchemaId, SchemaIdCall),
    Guid(Guid),
    Subject(String, SubjectCall),
    /// Concerns a subject's settings, or the global ones.
    Settings(Option<String>, SettingsCall),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum SchemaIdCall {
    Schema,
    Text,
    Subjects,
    Versions,
}

#[derive(Clone, Debug)]
pub(crate) enum SubjectCall {
    Versions,
    Version(VersionSelector),
    Text(VersionSelector),
    Referrers(VersionSelector),
    LatestWithMetadata,
    LookUp(ProposedSchema),
    /// Without a version, the level decides which versions count.
    Check(ProposedSchema, Option<VersionSelector>),
    Register(ProposedSchema),
    Delete,
    DeleteVersion(VersionSelector),
}

#[derive(Clone, Debug)]
pub(crate) enum SettingsCall {
    GetConfig,
    SetConfig(CompatibilityConfig),
    DeleteConfig,
    GetMode,
    SetMode(RegistryMode),
    DeleteMode,
}

/// A version as a request names it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum VersionSelector {
    Latest,
    Number(i32),
}

/// A schema in a request.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ProposedSchema {
    pub id: Option<SchemaId>,
    pub version: Option<i32>,
    #[serde(flatten)]
    pub schema: Schema,
}

/// The query's parameters.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueryOptions {
    deleted: bool,
    deleted_only: bool,
    pub latest_only: bool,
    pub normalize: bool,
    pub permanent: bool,
    pub force: bool,
    pub default_to_global: bool,
    /// The format whose schemas are to be converted, as [`crate::SchemaParser::convert`] does.
    pub converted: Option<SchemaFormat>,
    /// The subject of the client's topic. Beside an id, it selects the context.
    pub subject: Option<String>,
    pub prefix: String,
    pub offset: usize,
    pub limit: Option<usize>,
    /// The names of the properties to search for, in the order of `values`.
    pub keys: Vec<String>,
    pub values: Vec<String>,
}

impl RegistryRequest {
    /// Whether a path of the HTTP port belongs to the registry.
    pub fn is_for_registry(path: &str) -> bool {
        segments(path).next().is_some_and(|root| ROOTS.contains(&root))
    }

    /// Parses a request. The path and the query are still percent-encoded.
    ///
    /// # Errors
    /// The body is too large, or the method, path, query or body is not valid.
    pub fn parse(method: &str, path: &str, query: &str, body: &[u8]) -> Result<Self, Error> {
        if body.len() > BODY_BYTES_MAX {
            refuse!(TooLarge, "The request is larger than {BODY_BYTES_MAX} bytes.");
        }
        let path: Vec<&str> = segments(path).collect();
        // The HTTP server leaves the body out.
        let method = if method == "HEAD" { "GET" } else { method };
        Ok(Self { call: route(method, &path, body)?, options: QueryOptions::parse(query)? })
    }

    /// Whether the request asks for the schema of an id or a GUID. That schema never changes, so a
    /// state that is out of date may answer, unless it gives an error.
    pub fn is_by_id(&self) -> bool {
        matches!(
            self.call,
            RegistryCall::Id(_, SchemaIdCall::Schema | SchemaIdCall::Text) | RegistryCall::Guid(_)
        )
    }

    /// Whether a subject beside the id could lead to a context.
    pub fn selects_context(&self) -> bool {
        self.options.subject.is_some()
    }

    /// The subject of a request that may end with a version that the user can already read. It then
    /// needs no [`Self::right`]. Serializers send these for the schemas that theirs imports.
    pub(crate) fn subject_of_version(&self) -> Option<&str> {
        use SubjectCall::{LookUp, Register, Text, Version, Versions};
        match &self.call {
            RegistryCall::Subject(
                subject,
                Versions | Version(_) | Text(_) | LookUp(_) | Register(_),
            ) => Some(subject),
            _ => None,
        }
    }

    /// The right that the path demands. Lists, ids and references are checked as they are found.
    pub(crate) fn right(&self) -> Option<RegistryRight<'_>> {
        match &self.call {
            RegistryCall::Formats
            | RegistryCall::Contexts
            | RegistryCall::Subjects
            | RegistryCall::Schemas => None,
            RegistryCall::Id(..) | RegistryCall::Guid(_) => None,
            RegistryCall::Subject(subject, call) => Some(call.right(subject)),
            RegistryCall::Settings(subject, SettingsCall::GetConfig | SettingsCall::GetMode) => {
                subject.as_deref().map(RegistryRight::Read)
            }
            RegistryCall::Settings(Some(subject), _) => Some(RegistryRight::Configure(subject)),
            RegistryCall::Settings(None, _) => Some(RegistryRight::ConfigureCluster),
        }
    }
}

impl SubjectCall {
    fn right<'a>(&self, subject: &'a str) -> RegistryRight<'a> {
        match self {
            Self::Versions
            | Self::Version(_)
            | Self::Text(_)
            | Self::Referrers(_)
            | Self::LatestWithMetadata
            | Self::LookUp(_)
            | Self::Check(..) => RegistryRight::Read(subject),
            Self::Register(_) => RegistryRight::Write(subject),
            Self::Delete | Self::DeleteVersion(_) => RegistryRight::Delete(subject),
        }
    }
}

/// An empty segment within the path is kept, so that an empty subject does not change the route.
fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.trim_matches('/').split('/')
}

fn route(method: &str, path: &[&str], body: &[u8]) -> Result<RegistryCall, Error> {
    let unknown = || {
        let path = path.join("/");
        Error::new(
            RegistryErrorCode::NotFound,
            format!("The registry has no request {method} /{path}."),
        )
    };
    Ok(match (method, path) {
        ("GET", ["subjects"]) => RegistryCall::Subjects,
        ("GET", ["schemas"]) => RegistryCall::Schemas,
        ("GET", ["schemas", "types"]) => RegistryCall::Formats,
        ("GET", ["schemas", "guids", guid]) => RegistryCall::Guid(parse("GUID", guid)?),
        ("GET", ["schemas", "ids", id, rest @ ..]) => {
            let call = match rest {
                [] => SchemaIdCall::Schema,
                ["schema"] => SchemaIdCall::Text,
                ["subjects"] => SchemaIdCall::Subjects,
                ["versions"] => SchemaIdCall::Versions,
                _ => return Err(unknown()),
            };
            RegistryCall::Id(SchemaId(parse("id", id)?), call)
        }
        (_, ["subjects", name, rest @ ..]) => {
            let call = match (method, rest) {
                ("GET", ["versions"]) => SubjectCall::Versions,
                ("GET", ["versions", it]) => SubjectCall::Version(which(it)?),
                ("GET", ["versions", it, "schema"]) => SubjectCall::Text(which(it)?),
                ("GET", ["versions", it, "referencedby"]) => SubjectCall::Referrers(which(it)?),
                ("GET", ["metadata"]) => SubjectCall::LatestWithMetadata,
                ("POST", []) => SubjectCall::LookUp(proposal(body)?),
                ("POST", ["versions"]) => SubjectCall::Register(proposal(body)?),
                ("DELETE", []) => SubjectCall::Delete,
                ("DELETE", ["versions", it]) => SubjectCall::DeleteVersion(which(it)?),
                _ => return Err(unknown()),
            };
            RegistryCall::Subject(subject(name)?, call)
        }
        ("POST", ["compatibility", "subjects", name, "versions", rest @ ..]) if rest.len() <= 1 => {
            let version = rest.first().copied().map(which).transpose()?;
            RegistryCall::Subject(subject(name)?, SubjectCall::Check(proposal(body)?, version))
        }
        (_, [root @ ("config" | "mode"), rest @ ..]) if rest.len() <= 1 => {
            let call = match (method, *root) {
                ("GET", "config") => SettingsCall::GetConfig,
                ("PUT", "config") => SettingsCall::SetConfig(config(body)?),
                ("DELETE", "config") => SettingsCall::DeleteConfig,
                ("GET", "mode") => SettingsCall::GetMode,
                ("PUT", "mode") => SettingsCall::SetMode(mode(body)?),
                ("DELETE", "mode") => SettingsCall::DeleteMode,
                _ => return Err(unknown()),
            };
            RegistryCall::Settings(rest.first().copied().map(subject).transpose()?, call)
        }
        ("GET", ["contexts"]) => RegistryCall::Contexts,
        (_, ["contexts", ..]) => return Err(Error::unsupported("contexts")),
        (_, ["exporters", ..]) => return Err(Error::unsupported("exporters")),
        (_, ["dek-registry", ..]) => return Err(Error::unsupported("data rules and their keys")),
        // Serializers ask for associations first, and use the topic's name only after a 404.
        (_, ["associations", ..]) => {
            return Err(Error {
                code: RegistryErrorCode::NotFound,
                ..Error::unsupported("associations")
            });
        }
        _ => return Err(unknown()),
    })
}

impl QueryOptions {
    fn parse(query: &str) -> Result<Self, Error> {
        let mut options = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            // Python's client sends `True`, and spells `deletedOnly` in its own way.
            let flag = || parse::<bool>(&name, &value.to_lowercase());
            match &*name {
                _ if value.is_empty() && !matches!(&*name, "key" | "value") => {}
                "deleted" => options.deleted = flag()?,
                "deletedOnly" | "deleted_only" => options.deleted_only = flag()?,
                "latestOnly" => options.latest_only = flag()?,
                "normalize" => options.normalize = flag()?,
                "permanent" => options.permanent = flag()?,
                "force" => options.force = flag()?,
                "defaultToGlobal" => options.default_to_global = flag()?,
                "format" if value == "serialized" => {
                    options.converted = Some(SchemaFormat::Protobuf)
                }
                "format" if value == "resolved" => options.converted = Some(SchemaFormat::Avro),
                "ruleType" => return Err(Error::unsupported("data rules")),
                "subject" if has_context(&value) => _ = without_context(&value)?,
                "subject" => options.subject = Some(value.to_string()),
                "subjectPrefix" => {
                    let in_any_context = value.strip_prefix(":*:");
                    options.prefix = without_context(in_any_context.unwrap_or(&value))?.to_owned();
                }
                "offset" => options.offset = parse(&name, &value)?,
                // A negative limit means none.
                "limit" => options.limit = parse::<i64>(&name, &value)?.try_into().ok(),
                "key" => options.keys.push(value.to_string()),
                "value" => options.values.push(value.to_string()),
                _ => {}
            }
        }
        if options.keys.len() != options.values.len() {
            refuse!(BadRequest, "The parameters 'key' and 'value' must come in pairs.");
        }
        Ok(options)
    }

    pub fn show(&self) -> VersionFilter {
        match (self.deleted_only, self.deleted) {
            (true, _) => VersionFilter::Deleted,
            (false, true) => VersionFilter::All,
            (false, false) => VersionFilter::Live,
        }
    }
}

fn parse<T: FromStr>(name: &str, text: &str) -> Result<T, Error> {
    text.parse().map_err(|_| {
        Error::new(RegistryErrorCode::BadRequest, format!("'{text}' is invalid as {name}."))
    })
}

fn which(segment: &str) -> Result<VersionSelector, Error> {
    match segment.parse::<i32>() {
        Ok(number @ 1..) => Ok(VersionSelector::Number(number)),
        _ if matches!(segment, "latest" | "-1") => Ok(VersionSelector::Latest),
        _ => {
            refuse!(InvalidVersion, "A version is a positive number or 'latest', not '{segment}'.")
        }
    }
}

/// Removes the name of the default context, and refuses any other.
fn without_context(subject: &str) -> Result<&str, Error> {
    let subject = subject.strip_prefix(":.:").unwrap_or(subject);
    if has_context(subject) { Err(Error::unsupported("contexts")) } else { Ok(subject) }
}

fn subject(segment: &str) -> Result<String, Error> {
    let decoded = percent_decode_str(segment).decode_utf8().unwrap_or_default();
    let name = without_context(&decoded)?;
    if name.is_empty() || name.len() > SUBJECT_BYTES_MAX || name.contains(char::is_control) {
        refuse!(
            InvalidSubject,
            "A subject has 1 to {SUBJECT_BYTES_MAX} bytes of UTF-8, without control characters."
        );
    }
    Ok(name.to_owned())
}

/// Parses a body. `code` is for valid JSON of the wrong shape.
fn json<T: DeserializeOwned>(body: &[u8], code: RegistryErrorCode) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| {
        let code = if error.is_data() { code } else { RegistryErrorCode::BadRequest };
        Error::new(code, format!("The request's body is invalid: {error}."))
    })
}

fn proposal(body: &[u8]) -> Result<ProposedSchema, Error> {
    let ProposedSchema { id, version, mut schema } = json(body, RegistryErrorCode::InvalidSchema)?;
    for reference in &mut schema.references {
        reference.subject = without_context(&reference.subject)?.to_owned();
    }
    // Clients send 0 or -1 for none.
    Ok(ProposedSchema {
        id: id.filter(|id| id.0 > 0),
        version: version.filter(|it| *it > 0),
        schema,
    })
}

fn config(body: &[u8]) -> Result<CompatibilityConfig, Error> {
    #[derive(Deserialize)]
    struct Body {
        compatibility: Option<String>,
        #[serde(flatten)]
        config: CompatibilityConfig,
    }
    let Body { compatibility, mut config } = json(body, RegistryErrorCode::InvalidLevel)?;
    if let Some(name) = config.unsupported().next() {
        return Err(Error::unsupported(&format!("the setting '{name}'")));
    }
    if let Some(name) = compatibility.filter(|it| !it.is_empty()) {
        config.level = Some(name.parse()?);
    }
    Ok(config)
}

fn mode(body: &[u8]) -> Result<RegistryMode, Error> {
    #[derive(Deserialize)]
    struct Body {
        mode: String,
    }
    json::<Body>(body, RegistryErrorCode::InvalidMode)?.mode.parse()
}
