//! The bucket of tiered storage, behind one small interface. The rules for its use are in
//! [`ringlog_partition::tier`]. `cloud` talks to S3 and GCS, and `directory` keeps the objects in
//! files.
#![forbid(unsafe_code)]

#[cfg(feature = "cloud")]
mod cloud;
pub mod contents;
mod directory;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, mpsc};

use ringlog_partition::tier::bucket::{BucketError, BucketRequest, BucketResult};

/// The most requests that a store runs at the same time, for all shards together. Each takes a
/// socket or a file, so the broker reserves that many file descriptors.
pub const REQUESTS_MAX: usize = 128;

/// These enclose a server's own words in an error. Those words have no double quotes.
const MESSAGE_START: &str = " (message: \"";
const MESSAGE_END: &str = "\")";

/// Receives the answer to one request, on any thread. It must not block.
pub type Done = Box<dyn FnOnce(BucketResult) + Send>;

/// Something that answers requests to a bucket.
pub trait BucketStore: Debug + Send + Sync {
    /// Begins a request and returns at once. Each request is answered exactly once and within a
    /// bounded time. Requests run concurrently and end in any order.
    fn send(&self, request: BucketRequest, done: Done);
}

/// Why a bucket cannot be opened. A `name` is that of an environment variable.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each message describes its variant")]
pub enum OpenError {
    #[error("expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or file:///DIRECTORY")]
    UnknownScheme,
    #[error("a directory needs an absolute path, as in file:///mnt/a")]
    RelativePath,
    #[error(
        "this build of Ringlog lacks the Cargo feature `cloud`, which {scheme}:// needs. Build it \
         with the default features, or use file:///DIRECTORY"
    )]
    NotBuiltIn { scheme: String },
    #[error(
        "a bucket's name has only letters, digits, dots, dashes and underscores. Credentials and \
         an endpoint belong into environment variables"
    )]
    BucketName,
    #[error("a prefix must not have `//`, `.` or `..` as a part, `?` or `#`")]
    Prefix,
    #[error("{name} must be a URL without a password, such as https://example.com:9000")]
    Endpoint { name: String },
    #[error("{name} has no TLS. Use https://, or set AWS_ALLOW_HTTP=true")]
    EndpointWithoutTls { name: String },
    #[error("{name} must be the name of a region, such as eu-west-1")]
    Region { name: String },
    #[error("{name} has a line break or another character that HTTP does not allow")]
    HeaderValue { name: String },
    /// The cloud's client has refused its settings. Its own error may quote a secret, so only a
    /// cleaned text is kept.
    #[error("{0}")]
    Client(String),
    #[error("a thread cannot be started: {0}")]
    Thread(std::io::Error),
}

/// Starts the threads of the store that `url` names, without a request to it. `variables` is the
/// process's environment, which has the credentials.
///
/// # Errors
/// The URL or a variable is malformed. The message quotes no secret.
pub fn open(
    url: &str,
    variables: &BTreeMap<String, String>,
) -> Result<Arc<dyn BucketStore>, OpenError> {
    match url.split_once("://") {
        Some(("file", path)) if path.starts_with('/') => directory::open(path.into()),
        Some(("file", _)) => Err(OpenError::RelativePath),
        Some((scheme @ ("s3" | "gs"), place)) => open_cloud(scheme, place, variables),
        _ => Err(OpenError::UnknownScheme),
    }
}

#[cfg(feature = "cloud")]
use self::cloud::open as open_cloud;

#[cfg(not(feature = "cloud"))]
fn open_cloud(
    scheme: &str,
    _: &str,
    _: &BTreeMap<String, String>,
) -> Result<Arc<dyn BucketStore>, OpenError> {
    Err(OpenError::NotBuiltIn { scheme: scheme.into() })
}

/// Sends a request and waits for its answer. This is for commands, and never for a shard.
///
/// # Errors
/// See [`BucketError`].
pub fn ask(store: &dyn BucketStore, request: BucketRequest) -> BucketResult {
    let (sender, response) = mpsc::channel();
    store.send(request, Box::new(move |response| drop(sender.send(response))));
    response.recv().unwrap_or_else(|_| Err(ended()))
}

/// Removes the words of the bucket's server from a text that quotes an error. They can name an
/// account or a key, so they are not for readers who have not logged in.
pub fn without_message(text: &str) -> String {
    let mut parts = text.split(MESSAGE_START);
    let first = parts.next().unwrap_or_default().to_string();
    parts.fold(first, |text, part| text + part.split_once(MESSAGE_END).map_or("", |it| it.1))
}

fn ended() -> BucketError {
    BucketError::Failed("the threads for the bucket have ended".into())
}
