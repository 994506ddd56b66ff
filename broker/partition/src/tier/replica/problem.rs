//! What keeps a replica from using the bucket, in words for the log and `/health`.

use std::fmt;

use ringlog_storage::UploadError;

use crate::tier::bucket::BucketError;
use crate::tier::reader::ManifestError;

/// The last resort for a partition whose manifest does not fit its log.
const GIVE_UP: &str = "To give up the topic's records in the bucket, set \
                       remote.storage.enable=false and remote.log.delete.on.disable=true, and \
                       switch tiering on again when the objects are gone";

/// Why a replica's last task has failed. The replica deletes nothing, and tries again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TierProblem {
    /// A request has failed.
    Bucket(BucketError),
    /// The object with this key is missing or damaged.
    Unreadable(String),
    /// A local segment cannot be read.
    Local(UploadError),
    /// `ringlog restore` has given the bucket to another cluster.
    Restored,
    /// The objects under this prefix are a lost cluster's, and the restore has left them out.
    NotRestored(String),
    /// A leader with this later epoch has claimed the manifest.
    Superseded(i32),
    /// The partition has records in the bucket, but no manifest.
    NoManifest,
    /// The leader's log lacks the records before this offset, at which the manifest ends, or has
    /// other records there.
    Diverged(i64),
    /// The manifest ends at this offset, and the local segments begin later.
    Gap(i64),
}

impl From<BucketError> for TierProblem {
    fn from(error: BucketError) -> TierProblem {
        TierProblem::Bucket(error)
    }
}

impl From<ManifestError> for TierProblem {
    fn from(error: ManifestError) -> TierProblem {
        match error {
            ManifestError::Bucket(error) => TierProblem::Bucket(error),
            ManifestError::Unreadable(key) => TierProblem::Unreadable(key),
        }
    }
}

impl fmt::Display for TierProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TierProblem::Bucket(error) => write!(
                out,
                "A request to the bucket has failed ({error}). Check the bucket and the \
                 credentials; tiering resumes by itself"
            ),
            TierProblem::Unreadable(key) => write!(
                out,
                "The object {key} is missing, damaged, or from a later version of Ringlog. Put it \
                 back if the bucket keeps old versions"
            ),
            TierProblem::Local(error) => {
                write!(out, "A segment cannot be uploaded ({error}). Check the disk")
            }
            TierProblem::Restored => out.write_str(
                "Another cluster was restored from the bucket and owns it now. Move the clients to \
                 that cluster, and stop this one",
            ),
            TierProblem::NotRestored(prefix) => write!(
                out,
                "The objects under {prefix} are from before the restore, which has left this topic \
                 out. Move or delete them, and tiering begins"
            ),
            TierProblem::Superseded(epoch) => write!(
                out,
                "A later leader, of epoch {epoch}, owns the manifest. Check that this broker can \
                 reach the controllers"
            ),
            TierProblem::NoManifest => write!(
                out,
                "The partition has records in the bucket, but its manifest is missing. Check \
                 --remote-storage, or put the manifest back. {GIVE_UP}"
            ),
            TierProblem::Diverged(end) => write!(
                out,
                "The leader's log does not have the records that the bucket has before offset \
                 {end}. {GIVE_UP}"
            ),
            TierProblem::Gap(end) => write!(
                out,
                "The manifest ends at offset {end}, before the local segments begin. Put its \
                 latest version back. {GIVE_UP}"
            ),
        }
    }
}
