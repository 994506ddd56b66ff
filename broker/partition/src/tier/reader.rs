//! Reads a manifest together with its pages, one request at a time.

use std::fmt;

use super::bucket::{BucketError, BucketRequest, BucketResult, ObjectVersion, object_in};
use super::layout::ObjectKeys;
use super::manifest::{self, Manifest, ManifestPage, RemoteSegment};

/// Reads one manifest. Send [`ManifestReader::request`], and pass the answer to
/// [`ManifestReader::answered`], until that returns something other than [`ManifestRead::More`].
#[derive(Debug)]
pub struct ManifestReader {
    keys: ObjectKeys,
    /// The pages that need not be read again.
    known: Vec<ManifestPage>,
    /// The manifest, while some of its pages are missing.
    partial: Option<(Manifest, ObjectVersion)>,
}

/// What a [`ManifestReader`] has found.
#[derive(Debug)]
pub enum ManifestRead {
    /// Another request is needed.
    More,
    /// The partition has no manifest.
    Missing,
    /// The manifest with all of its pages, and its version.
    Found(Manifest, ObjectVersion),
}

/// Why a manifest cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManifestError {
    /// A request has failed.
    Bucket(BucketError),
    /// The object with this key is damaged, or a later version of Ringlog has written it.
    Unreadable(String),
}

impl fmt::Display for ManifestError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ManifestError::Bucket(error) => error.fmt(out),
            ManifestError::Unreadable(key) => {
                write!(out, "{key} is missing, damaged, or from a later version of Ringlog")
            }
        }
    }
}

impl ManifestReader {
    /// A reader for the partition with these keys. It takes the pages that it can from `earlier`.
    pub fn new(keys: ObjectKeys, earlier: Option<&Manifest>) -> ManifestReader {
        let known = earlier.map(|manifest| manifest.pages.clone()).unwrap_or_default();
        ManifestReader { keys, known, partial: None }
    }

    fn missing_page(&self) -> Option<&ManifestPage> {
        self.partial.as_ref()?.0.pages.iter().find(|page| page.segments.is_empty())
    }

    fn key(&self) -> String {
        self.missing_page().map_or_else(|| self.keys.manifest(), |page| self.keys.page(&page.name))
    }

    /// The next request.
    pub fn request(&self) -> BucketRequest {
        BucketRequest::get(self.key())
    }

    /// Takes the answer to the last request.
    ///
    /// # Errors
    /// See [`ManifestError`]. A page can expire during the reading, so a new attempt may succeed.
    pub fn answered(&mut self, response: BucketResult) -> Result<ManifestRead, ManifestError> {
        let unreadable = ManifestError::Unreadable(self.key());
        let Some((bytes, version)) = object_in(response).map_err(ManifestError::Bucket)? else {
            return if self.partial.is_none() {
                Ok(ManifestRead::Missing)
            } else {
                Err(unreadable)
            };
        };
        let (mut manifest, version) = match self.partial.take() {
            None => (manifest::decode::<Manifest>(&bytes).ok_or(unreadable)?, version),
            Some((mut manifest, version)) => {
                let segments = manifest::decode::<Vec<RemoteSegment>>(&bytes);
                let segments = segments.filter(|it| !it.is_empty()).ok_or(unreadable)?;
                if let Some(page) = manifest.pages.iter_mut().find(|it| it.segments.is_empty()) {
                    *page = ManifestPage::new(page.name.clone(), segments.into());
                }
                (manifest, version)
            }
        };
        for known in self.known.drain(..) {
            if let Some(page) = manifest.pages.iter_mut().find(|page| page.name == known.name) {
                *page = known;
            }
        }
        if manifest.pages.iter().any(|page| page.segments.is_empty()) {
            self.partial = Some((manifest, version));
            Ok(ManifestRead::More)
        } else if manifest.is_consistent() {
            Ok(ManifestRead::Found(manifest, version))
        } else {
            Err(ManifestError::Unreadable(self.keys.manifest()))
        }
    }
}
