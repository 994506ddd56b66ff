//! AlterMirror and DescribeMirrors · v0. These two requests are Ringlog's own, and only
//! `ringlog mirror`, the console and the brokers send them.
//!
//! Their keys lie far from Kafka's, and a broker names them only to a client whose id is
//! [`CLIENT_ID`] or [`CONSOLE_CLIENT_ID`]. The payloads are JSON, as the metadata keeps the same
//! values in settings.

use crate::api::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The client id of `ringlog mirror`, and of a mirror in its source.
pub const CLIENT_ID: &str = "ringlog-mirror";
/// The client id of the console.
pub const CONSOLE_CLIENT_ID: &str = "ringlog-console";

/// The API that changes a mirror. A broker forwards it to the controller.
pub const ALTER: Api =
    Api { key: 0x524d, name: "AlterMirror", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

/// The API that asks one broker what it knows about the mirrors.
pub const DESCRIBE: Api = Api { key: 0x524e, name: "DescribeMirrors", ..ALTER };

/// The response to AlterMirror: an error code and a message.
pub type AlterMirrorResponse = crate::api::quorum::StatusResponse;

messages! {
    /// Changes a mirror.
    AlterMirrorRequest, flexible 0 {
        /// The mirror's name.
        name: String => 0+;
        /// A `MirrorChange` as JSON.
        change: Vec<u8> => 0+;
    }

    /// Asks about mirrors.
    DescribeMirrorsRequest, flexible 0 {
        /// The name of a mirror, or null for all.
        name: Option<String> => 0+, null 0+;
    }

    /// The response to DescribeMirrors.
    DescribeMirrorsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// Why the request was refused, if it was.
        error_code: ErrorCode => 0+;
        /// A JSON object that has a `BrokerReport` under the name of each mirror.
        reports: Vec<u8> => 0+;
    }
}
