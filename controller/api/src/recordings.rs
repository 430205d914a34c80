//! Recordings, their policies and their stores.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

string_enum! {
    /// How far a recording is.
    RecordingState {
        /// It is in progress, and can be played up to a few seconds ago.
        Recording = "recording",
        /// It has ended, and can be played at edges. Its files for other web servers are being written.
        Finishing = "finishing",
        /// Its files are written. `is_complete` says whether it has all that was published.
        Ready = "ready",
        /// Nothing was recorded, or it could not be stored for an hour.
        Failed = "failed",
        /// Its objects are being deleted.
        Deleting = "deleting",
    }
}

/// A recording of a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Recording {
    /// Its ID.
    pub id: String,
    /// Its room's tenant.
    pub tenant: String,
    /// Its room.
    pub room: String,
    /// The ID of its class. Absent if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The title of its booked class. Absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_title: Option<String>,
    /// The metadata of its booked class. Absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_metadata: Option<String>,
    /// How far it is.
    pub state: RecordingState,
    /// Its beginning, Unix ms.
    pub started_ms: u64,
    /// Its end; null while it is in progress.
    pub ended_ms: Option<u64>,
    /// When it is deleted under the present policy; null: never.
    pub expires_ms: Option<u64>,
    /// Who started it, or `policy`.
    pub started_by: String,
    /// The name of its store; null: the recorders' directory.
    pub store: Option<String>,
    /// The country of that store or directory.
    pub country: String,
    /// The size of its objects; 0 until it is ready.
    pub bytes: u64,
    /// The number of its streams; 0 until it is ready.
    pub streams: u32,
    /// The number of gaps that its manifest lists.
    pub gaps: u32,
    /// The length of these gaps together.
    #[serde(default)]
    pub missing_ms: u64,
    /// It is ready, and has all that was published.
    #[serde(default)]
    pub is_complete: bool,
    /// It is being copied to another store, or deleted from the one that it had.
    #[serde(default)]
    pub is_moving: bool,
    /// Its objects are being checked again, so its gaps may change.
    #[serde(default)]
    pub is_verifying: bool,
    /// The edges that record it, or did.
    pub recorders: Vec<Recorder>,
    /// The connected edges that have it in their directories. Absent if there are none, as with a bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<String>,
    /// What is wrong now, or why it has failed.
    pub problems: Vec<String>,
    /// The edges of its class whose streams it may lack. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<crate::MissingRecords>,
    /// Its export as one MP4 file. Omitted if none was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<RecordingExport>,
}

string_enum! {
    /// How far an export is.
    ExportState {
        /// For the recording's end, or for an edge.
        Waiting = "waiting",
        /// An edge composes it.
        Running = "running",
        /// It is `lesson.mp4` below a link to the recording.
        Ready = "ready",
        /// It can be requested again.
        Failed = "failed",
    }
}

/// A recording as one MP4 file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordingExport {
    /// How far it is.
    pub state: ExportState,
    /// From 0 to 100.
    pub percent: u32,
    /// The file's size once it is ready.
    pub bytes: u64,
    /// Why it waits or has failed, or what a ready file lacks.
    #[schema(required)]
    pub problem: Option<String>,
}

/// An edge that records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Recorder {
    /// The edge.
    pub edge: String,
    /// Its country.
    pub country: String,
    /// Since when, Unix ms.
    pub since_ms: u64,
    /// Until when; null while it records.
    pub until_ms: Option<u64>,
    /// It has uploaded everything.
    pub is_done: bool,
    /// What waits on its disk for upload.
    pub spool_bytes: u64,
}

/// One page of recordings, the newest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Recordings {
    /// The recordings.
    pub recordings: Vec<Recording>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
}

/// Selects recordings.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RecordingsQuery {
    /// List only this tenant's.
    pub tenant: Option<String>,
    /// List only this room's.
    pub room: Option<String>,
    /// List only those that are being recorded, finished or deleted. This needs no database.
    pub in_progress: Option<bool>,
    /// List only those whose only copy is in this edge's directory or spool.
    pub only_on: Option<String>,
    /// List only those in this store; empty: those in directories.
    pub store: Option<String>,
    /// List only those that are older than the recording with this ID.
    pub after: Option<String>,
    /// The maximum number, 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}

/// The path of a recording.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct RecordingPath {
    /// The recording's ID.
    pub id: String,
}

/// Starts, stops, verifies or deletes a recording, requests its link, or removes a store.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordingRequest {
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

/// Moves a recording to another store.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveRecordingRequest {
    /// The store's name. The store that has the recording cancels a move that is still copying.
    pub store: String,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

/// Continues the search for recordings that are in a store and not in the list.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanRecordingsRequest {
    /// The store's name. Default: the directories of all connected edges.
    pub store: Option<String>,
    /// The `next` of the last response.
    pub after: Option<String>,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

/// What one step of a scan has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingScan {
    /// The number of recordings.
    pub found: u64,
    /// The IDs of those that were not listed, or were listed in a directory that no edge has.
    pub added: Vec<String>,
    /// The value of `after` for the next step. Null after the last one.
    pub next: Option<String>,
}

/// Where a recording is served, without a token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordingLink {
    /// The folder with its `manifest.json`, at an edge or at the tenant's CDN.
    pub url: String,
    /// When the URL expires, Unix ms.
    pub expires_ms: u64,
}

/// Whether rooms are recorded, and how long recordings are kept. A room's values override its tenant's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordingPolicy {
    /// The tenant.
    pub tenant: String,
    /// The room; null: all of the tenant's.
    pub room: Option<String>,
    /// Whether a recording starts with the first stream. Default: no.
    pub auto: Option<bool>,
    /// Recordings are deleted this many seconds after their end; 0: never, which is the default.
    pub keep_s: Option<f64>,
}

/// Changes a recording policy. Values that are left out stay.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordingPolicyRequest {
    /// The tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// The room. Default: all of the tenant's.
    pub room: Option<String>,
    /// Whether a recording starts with the first stream.
    pub auto: Option<bool>,
    /// Delete recordings this many seconds after their end, also existing ones; 0: never.
    pub keep_s: Option<f64>,
    /// Remove the earlier values first.
    #[serde(default)]
    pub reset: bool,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

/// An S3-compatible bucket for recordings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingStore {
    /// Its name.
    pub name: String,
    /// The only tenant that uses it; null: all that have no store of their own.
    pub tenant: Option<String>,
    /// The service's URL, without the bucket.
    pub endpoint: String,
    /// The bucket.
    pub bucket: String,
    /// The folder in the bucket; may be empty.
    pub prefix: String,
    /// The region in requests' signatures.
    pub region: String,
    /// The bucket is a part of the host name, not of the path.
    pub virtual_hosted: bool,
    /// The endpoint is a domain of the bucket itself.
    #[serde(default)]
    pub custom_domain: bool,
    /// Where it keeps data (ISO 3166-1 alpha-2).
    pub country: String,
    /// The ID of its access key.
    pub access_key: String,
}

/// A store that has been set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TestedRecordingStore {
    /// Its settings.
    #[serde(flatten)]
    pub store: RecordingStore,
    /// The edge that has written, read, listed and deleted an object in it. Null if it was not tested.
    pub tested_by: Option<String>,
    /// What the test has found, or why there was none.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Creates or replaces a store.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordingStoreRequest {
    /// Its name: a-z, 0-9 and `-`.
    pub name: String,
    /// The only tenant that uses it. Default: all that have no store of their own.
    pub tenant: Option<String>,
    /// The service's URL, without the bucket, such as `https://s3.eu-central-1.amazonaws.com`.
    pub endpoint: String,
    /// The bucket.
    pub bucket: String,
    /// A folder in the bucket.
    pub prefix: Option<String>,
    /// The region in requests' signatures. Default: `us-east-1`.
    pub region: Option<String>,
    /// Put the bucket into the host name, as Alibaba OSS and Tencent COS require.
    #[serde(default)]
    pub virtual_hosted: bool,
    /// The endpoint is a domain of the bucket itself, so the bucket's name is in neither the host name nor the path.
    #[serde(default)]
    pub custom_domain: bool,
    /// Set it without testing the bucket.
    #[serde(default)]
    pub skip_test: bool,
    /// Where it keeps data (ISO 3166-1 alpha-2).
    pub country: String,
    /// The ID of an access key that may list, read, write and delete objects.
    pub access_key: String,
    /// Its secret, which is stored encrypted and never shown.
    pub secret_key: String,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

/// The path of a store.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct RecordingStorePath {
    /// The store's name.
    pub name: String,
}
