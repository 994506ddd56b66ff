//! A bucket in Amazon S3, in a store that speaks its protocol, or in Google Cloud Storage. The
//! crate `object_store` sends the requests, on one thread of low priority.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, iter, thread};

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3Builder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::signer::Url;
use object_store::{
    BackoffConfig, Error, GetOptions, GetRange, ObjectStore, PutMode, RetryConfig, UpdateVersion,
};
use ringlog_partition::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};
use ringlog_shard::uring;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, UnboundedSender};
use tracing::Dispatch;

use crate::{BucketStore, Done, MESSAGE_END, MESSAGE_START, OpenError, REQUESTS_MAX};

/// One attempt ends after 30 seconds, unless `AWS_TIMEOUT` or `GOOGLE_TIMEOUT` says otherwise. A
/// failed put costs the upload of a whole segment, so the retries outlast one hung connection. They
/// also span more than a second, because GCS takes only one write a second for each object.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(250),
        max_backoff: Duration::from_secs(1),
        base: 4.0,
    },
    max_retries: 5,
    retry_timeout: Duration::from_secs(40),
};
/// The most puts of [`LARGE_BYTES`] or more in flight. With more of them, the uploads of many
/// shards would share a slow link until all of them time out.
const LARGE_PUTS_MAX: usize = 16;
const LARGE_BYTES: usize = 1 << 20;
/// The most deletions in flight. Many shards may have thousands, which must not delay the reads.
const DELETIONS_MAX: usize = REQUESTS_MAX / 4;
/// The limit for a request with all of its pages, and with the waits for its turn and for
/// credentials.
const DEADLINE: Duration = Duration::from_secs(300);
/// The most bytes that one get may return. No object of ours is that large.
const OBJECT_BYTES_MAX: u64 = 2 << 30;
/// The most characters of a server's message that an error quotes.
const MESSAGE_CHARACTERS_MAX: usize = 200;
/// What comes before the HTTP status in an error of `object_store`, which has no type for it.
const BEFORE_STATUS: &str = "status code: ";

#[derive(Debug)]
struct CloudStore(UnboundedSender<(BucketRequest, Done)>);

impl BucketStore for CloudStore {
    fn send(&self, request: BucketRequest, done: Done) {
        if let Err(mpsc::error::SendError((_, done))) = self.0.send((request, done)) {
            done(Err(super::ended()));
        }
    }
}

/// Starts the thread, which ends with the store. `place` is `BUCKET` or `BUCKET/PREFIX`.
pub(crate) fn open(
    scheme: &str,
    place: &str,
    variables: &BTreeMap<String, String>,
) -> Result<Arc<dyn BucketStore>, OpenError> {
    let client = Arc::new(CloudClient::new(scheme == "gs", place, variables)?);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime =
        builder.enable_all().thread_name("ringlog-bucket").build().map_err(OpenError::Thread)?;
    let (sender, mut requests) = mpsc::unbounded_channel::<(BucketRequest, Done)>();
    let serve = async move {
        while let Some((request, done)) = requests.recv().await {
            let client = Arc::clone(&client);
            tokio::spawn(async move { done(client.respond(request).await) });
        }
    };
    let run = move || {
        uring::run_in_background();
        // The library logs each retry, which would flood the log during an outage.
        tracing::dispatcher::with_default(&Dispatch::none(), || runtime.block_on(serve));
    };
    thread::Builder::new().name("ringlog-bucket".into()).spawn(run).map_err(OpenError::Thread)?;
    Ok(Arc::new(CloudStore(sender)))
}

/// The variables with this prefix. A secret from a file often ends with a line break.
fn variables_of<'a>(
    variables: &'a BTreeMap<String, String>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let all = variables.iter().map(|(name, value)| (name.as_str(), value.trim()));
    all.filter(move |(name, value)| name.starts_with(prefix) && !value.is_empty())
}

fn is_plain_name(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || ".-_".contains(it);
    name.starts_with(|it: char| it.is_ascii_alphanumeric()) && name.chars().all(is_plain)
}

/// Refuses the values that cannot be a part of an HTTP request. `object_store` panics on those.
fn check_variable(name: &str, value: &str) -> Result<(), OpenError> {
    let is_url = || {
        let is_http =
            |url: Url| matches!(url.scheme(), "http" | "https") && url.password().is_none();
        value.contains("://")
            && value.parse::<hyper::Uri>().is_ok()
            && Url::parse(value).is_ok_and(is_http)
    };
    let is_header = name.ends_with("_TOKEN") || name.ends_with("_KEY_ID");
    if (name.contains("_ENDPOINT") || name.ends_with("_BASE_URL")) && !is_url() {
        Err(OpenError::Endpoint { name: name.into() })
    } else if name.ends_with("_REGION") && !is_plain_name(value) {
        Err(OpenError::Region { name: name.into() })
    } else if is_header && !value.chars().all(|it| it.is_ascii_graphic() || it == ' ') {
        Err(OpenError::HeaderValue { name: name.into() })
    } else {
        Ok(())
    }
}

fn s3(bucket: &str, variables: &BTreeMap<String, String>) -> Result<AmazonS3Builder, OpenError> {
    // Every object has checksums of our own, and TLS protects the transfer.
    let mut builder = AmazonS3Builder::new().with_unsigned_payload(true).with_retry(RETRIES);
    // These are the words that `object_store` takes for true.
    let allows_http = variables.get("AWS_ALLOW_HTTP").is_some_and(|value| {
        ["true", "1", "on", "yes", "y"].iter().any(|it| value.trim().eq_ignore_ascii_case(it))
    });
    for (name, value) in variables_of(variables, "AWS_") {
        let Ok(key) = name.to_lowercase().parse() else { continue };
        check_variable(name, value)?;
        if name.starts_with("AWS_ENDPOINT") && value.starts_with("http:") && !allows_http {
            return Err(OpenError::EndpointWithoutTls { name: name.into() });
        }
        builder = builder.with_config(key, value);
    }
    Ok(builder.with_bucket_name(bucket))
}

fn gcs(
    bucket: &str,
    variables: &BTreeMap<String, String>,
) -> Result<GoogleCloudStorageBuilder, OpenError> {
    let mut builder = GoogleCloudStorageBuilder::new().with_retry(RETRIES);
    for (name, value) in variables_of(variables, "GOOGLE_") {
        let Ok(key) = name.to_lowercase().parse() else { continue };
        check_variable(name, value)?;
        builder = builder.with_config(key, value);
    }
    Ok(builder.with_bucket_name(bucket))
}

/// Explains why a client for GCS cannot be built. The library's text is left out, because it
/// quotes a key that was given in place of a path, or that has the wrong form.
fn gcs_failed(error: &Error, variables: &BTreeMap<String, String>) -> OpenError {
    let mut causes = iter::successors(error.source(), |&cause| cause.source());
    let why = match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(error) => format!("Google's credentials cannot be read ({})", error.kind()),
        None => "Google's credentials or settings are malformed".to_string(),
    };
    let names = variables_of(variables, "GOOGLE_").map(|(name, _)| name);
    let places = Vec::from_iter(names.chain(["the default credentials of gcloud"])).join(", ");
    OpenError::Client(format!(
        "{why}. Check {places}. Only GOOGLE_SERVICE_ACCOUNT_KEY takes a key's JSON; the other \
         variables for credentials take the path of its file"
    ))
}

/// The values of the variables that no error may quote.
struct RedactedSecrets(Vec<String>);

impl RedactedSecrets {
    fn among(variables: &BTreeMap<String, String>) -> RedactedSecrets {
        let all = variables_of(variables, "AWS_").chain(variables_of(variables, "GOOGLE_"));
        let endings = ["_KEY", "_TOKEN", "_KEY_BASE64", "_PROXY_URL"];
        let secrets = all.filter(|(name, _)| endings.iter().any(|ending| name.ends_with(ending)));
        RedactedSecrets(secrets.map(|(_, value)| value.to_string()).collect())
    }

    fn hide(&self, text: &dyn fmt::Display) -> String {
        self.0.iter().fold(text.to_string(), |text, secret| text.replace(secret, "[hidden]"))
    }
}

/// The innermost cause of an error.
fn cause(error: &Error) -> String {
    let causes = iter::successors(error.source(), |&cause| cause.source());
    causes.last().map_or_else(|| error.to_string(), ToString::to_string)
}

/// The text of the first XML element with this name.
fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.split_once(&format!("<{name}>"))?.1.split('<').next()
}

/// The HTTP status in an error, such as `403 Forbidden`.
fn status(cause: &str) -> Option<&str> {
    cause.split_once(BEFORE_STATUS)?.1.split(':').next()
}

/// A missing bucket and a wrong endpoint have the status 404 too.
fn is_missing_key(error: &Error) -> bool {
    element(&cause(error), "Code") == Some("NoSuchKey")
}

struct CloudClient {
    store: Box<dyn ObjectStore>,
    /// Empty, or ending with a slash.
    prefix: String,
    /// GCS compares generation numbers, and S3 compares ETags.
    is_gcs: bool,
    secrets: RedactedSecrets,
    requests: Semaphore,
    large_puts: Semaphore,
    deletions: Semaphore,
}

impl CloudClient {
    fn new(
        is_gcs: bool,
        place: &str,
        variables: &BTreeMap<String, String>,
    ) -> Result<CloudClient, OpenError> {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if !is_plain_name(bucket) {
            return Err(OpenError::BucketName);
        }
        let prefix = match Path::parse(prefix) {
            Ok(path) if path.as_ref().is_empty() => String::new(),
            Ok(path) if !prefix.contains(['?', '#']) => format!("{path}/"),
            _ => {
                return Err(OpenError::Prefix);
            }
        };
        let secrets = RedactedSecrets::among(variables);
        let failed = |error: Error| {
            OpenError::Client(secrets.hide(&format_args!("{error} ({})", cause(&error))))
        };
        let store: Box<dyn ObjectStore> = if is_gcs {
            Box::new(gcs(bucket, variables)?.build().map_err(|it| gcs_failed(&it, variables))?)
        } else {
            Box::new(s3(bucket, variables)?.build().map_err(failed)?)
        };
        let requests = Semaphore::new(REQUESTS_MAX);
        let large_puts = Semaphore::new(LARGE_PUTS_MAX);
        let deletions = Semaphore::new(DELETIONS_MAX);
        Ok(CloudClient { store, prefix, is_gcs, secrets, requests, large_puts, deletions })
    }

    async fn respond(&self, request: BucketRequest) -> BucketResult {
        match tokio::time::timeout(DEADLINE, self.carry_out(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => Err(BucketError::Failed(self.describe(&error))),
            Err(_) => Err(BucketError::Failed(format!("no answer within {DEADLINE:?}"))),
        }
    }

    /// The body of a refusal can repeat the request's headers, so only its code and its message
    /// are quoted. The text has no key and no time, so it is the same for each attempt.
    fn describe(&self, error: &Error) -> String {
        let whole = error.to_string();
        let cause = self.secrets.hide(&cause(error));
        let parts = match status(&cause) {
            Some(status) => [Some(status), element(&cause, "Code")],
            None => [Some(cause.split('<').next().unwrap_or_default()), None],
        };
        let tidy = |text: &str| {
            let kept = text.chars().filter(|it| !it.is_control()).take(MESSAGE_CHARACTERS_MAX);
            String::from_iter(kept).replace('"', "'")
        };
        let mut text = tidy(&parts.into_iter().flatten().collect::<Vec<_>>().join(": "));
        if let Some(message) = element(&cause, "Message") {
            text += &format!("{MESSAGE_START}{}{MESSAGE_END}", tidy(message));
        }
        if ["//169.254.169.254", "//metadata.google."].iter().any(|it| whole.contains(it)) {
            format!(
                "the environment has no credentials, and the machine's metadata service gave \
                 none: {text}"
            )
        } else {
            text
        }
    }

    fn path(&self, key: &str) -> Result<Path, Error> {
        Ok(Path::parse(format!("{}{key}", self.prefix))?)
    }

    fn version(&self, e_tag: Option<String>, generation: Option<String>) -> ObjectVersion {
        ObjectVersion(if self.is_gcs { generation } else { e_tag }.unwrap_or_default())
    }

    async fn carry_out(&self, request: BucketRequest) -> Result<BucketResult, Error> {
        let _turn_of_kind = match &request {
            BucketRequest::Put { bytes, .. } if bytes.len() >= LARGE_BYTES => {
                Some(self.large_puts.acquire().await)
            }
            BucketRequest::Delete { .. } | BucketRequest::DeleteAll { .. } => {
                Some(self.deletions.acquire().await)
            }
            BucketRequest::Get { .. } | BucketRequest::Put { .. } | BucketRequest::List { .. } => {
                None
            }
        };
        let _turn = self.requests.acquire().await;
        match request {
            BucketRequest::Get { key, range } => self.get(self.path(&key)?, range).await,
            BucketRequest::Put { key, bytes, condition } => {
                self.put(self.path(&key)?, bytes, condition).await
            }
            BucketRequest::List { prefix } => {
                let listing = self.store.list_with_delimiter(Some(&self.path(&prefix)?)).await?;
                let folders = listing.common_prefixes.iter().map(|path| format!("{path}/"));
                let keys = folders.chain(listing.objects.iter().map(|it| it.location.to_string()));
                let prefix = format!("{}{prefix}", self.prefix);
                let names = keys.filter_map(|key| Some(key.strip_prefix(&prefix)?.to_string()));
                Ok(Ok(BucketResponse::Names(names.collect())))
            }
            BucketRequest::Delete { key } => self.delete(vec![self.path(&key)?]).await,
            BucketRequest::DeleteAll { prefix } => {
                let objects = self.store.list(Some(&self.path(&prefix)?));
                let paths = objects.map_ok(|object| object.location).try_collect().await?;
                self.delete(paths).await
            }
        }
    }

    async fn get(&self, path: Path, range: Option<Range<u64>>) -> Result<BucketResult, Error> {
        let options = GetOptions { range: range.map(GetRange::Bounded), ..GetOptions::default() };
        let result = match self.store.get_opts(&path, options).await {
            Err(error) if is_missing_key(&error) => return Ok(Err(BucketError::NotFound)),
            // The range begins beyond the end of the object.
            Err(error) if status(&cause(&error)).is_some_and(|it| it.starts_with("416")) => {
                return Ok(Ok(BucketResponse::Object(Vec::new(), ObjectVersion::default())));
            }
            result => result?,
        };
        if result.range.end - result.range.start > OBJECT_BYTES_MAX {
            return Ok(Err(BucketError::Failed(format!("the object {path} is too large"))));
        }
        let version = self.version(result.meta.e_tag.clone(), result.meta.version.clone());
        Ok(Ok(BucketResponse::Object(result.bytes().await?.into(), version)))
    }

    async fn put(
        &self,
        path: Path,
        bytes: Vec<u8>,
        condition: PutCondition,
    ) -> Result<BucketResult, Error> {
        let is_conditional = condition != PutCondition::Always;
        let mode = match condition {
            PutCondition::Always => PutMode::Overwrite,
            PutCondition::Absent => PutMode::Create,
            PutCondition::Unchanged(ObjectVersion(it)) => {
                PutMode::Update(UpdateVersion { e_tag: Some(it.clone()), version: Some(it) })
            }
        };
        match self.store.put_opts(&path, bytes.into(), mode.into()).await {
            Ok(stored) => {
                Ok(Ok(BucketResponse::Stored(self.version(stored.e_tag, stored.version))))
            }
            Err(error @ (Error::Precondition { .. } | Error::AlreadyExists { .. }))
                if is_conditional && element(&cause(&error), "Code") != Some("NoSuchBucket") =>
            {
                Ok(Err(BucketError::ConditionFailed))
            }
            Err(error) => Err(error),
        }
    }

    async fn delete(&self, paths: Vec<Path>) -> Result<BucketResult, Error> {
        let mut results = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            if let Err(error) = result
                && !is_missing_key(&error)
            {
                return Err(error);
            }
        }
        Ok(Ok(BucketResponse::Deleted))
    }
}
