//! Refusals, with the status and code that the distribution API gives them.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use images::Digest;
use serde_json::json;
use serving::ErrorResponse;

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Invalid(String),
    #[error("this registry doesn't have that operation")]
    Unsupported,
    #[error("the servers have no image {0}; `tepui image list --cluster` shows those that were pushed")]
    NoManifest(String),
    #[error("no reachable server has the blob {0}; push the image again")]
    NoBlob(Digest),
    #[error("the upload has expired or was interrupted; push again")]
    NoUpload,
    #[error("the range doesn't fit the {0} bytes that the server has")]
    Range(u64),
    #[error("the content has the digest {actual} instead of {expected}; build or export the image again")]
    WrongDigest { expected: Digest, actual: Digest },
    #[error("the manifest is invalid: {0}")]
    BadManifest(String),
    #[error("the manifest needs {0}, which was not uploaded with that size; push again")]
    Incomplete(Digest),
    #[error(
        "the images of {path} would exceed their quota of {}, even without those that may be evicted; `tepui image \
         prune --cluster {path} --all` deletes all that are not in use, and an admin can raise the quota with `tepui \
         image quota {path} SIZE`",
        model::size::format_bytes(*.limit)
    )]
    Quota { path: String, limit: u64 },
    #[error("{user} uses {image}; replace or delete that first")]
    InUse { image: String, user: String },
    #[error("the server's disk has too little room for images; free space there, or use --build_registry")]
    DiskLow,
    #[error("{0}; see `tepui status`")]
    Unavailable(String),
    #[error("the server can't use its image directory: {0}")]
    Disk(#[from] std::io::Error),
}

pub(crate) fn invalid(why: impl std::fmt::Display) -> Error {
    Error::Invalid(why.to_string())
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let (status, code) = match &self {
            Error::Denied(_) | Error::Quota { .. } => (StatusCode::FORBIDDEN, "DENIED"),
            Error::Invalid(_) => (StatusCode::BAD_REQUEST, "UNSUPPORTED"),
            Error::Unsupported => (StatusCode::NOT_FOUND, "UNSUPPORTED"),
            Error::NoManifest(_) => (StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN"),
            Error::NoBlob(_) => (StatusCode::NOT_FOUND, "BLOB_UNKNOWN"),
            Error::NoUpload => (StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN"),
            Error::Range(_) => (StatusCode::RANGE_NOT_SATISFIABLE, "SIZE_INVALID"),
            Error::WrongDigest { .. } => (StatusCode::BAD_REQUEST, "DIGEST_INVALID"),
            Error::BadManifest(_) => (StatusCode::BAD_REQUEST, "MANIFEST_INVALID"),
            Error::Incomplete(_) => (StatusCode::BAD_REQUEST, "MANIFEST_BLOB_UNKNOWN"),
            Error::InUse { .. } => (StatusCode::CONFLICT, "DENIED"),
            Error::DiskLow => (StatusCode::INSUFFICIENT_STORAGE, "DENIED"),
            Error::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE"),
            Error::Disk(_) => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN"),
        };
        let message = self.to_string();
        let json = json!({"errors": [{"code": code, "message": message}], "message": message});
        ErrorResponse::json(status, &json).into_response()
    }
}
