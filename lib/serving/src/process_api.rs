//! Pages and operator calls that masters and agents have in common: version, flags, metrics, log level, files, and
//! statistics of the host.

use http::{Response, StatusCode};
use serde_json::json;
use wire::media::ContentType;
use wire::query::Query;
use wire::v1;

use crate::body::Body;
use crate::files::{self, AttachedPaths};
use crate::metrics::{self, RateLimiter, Snapshot};
use crate::responses::{ErrorResponse, bad_request, blocking, empty, encoded, required, text};
use crate::server::ConnectionHandle;
use crate::system::System;
use crate::{jsonp, legacy_json, logging};

/// The pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProcessPage {
    /// `/version`
    Version,
    /// `/flags`
    Flags,
    /// `/metrics/snapshot`
    Metrics,
    /// `/logging/toggle`
    Logging,
    /// `/__processes__`
    Processes,
    /// `/system/stats.json`
    System,
    /// `/files/browse`
    Browse,
    /// `/files/read`
    Read,
    /// `/files/download`
    Download,
    /// `/files/debug`
    Debug,
}

/// A master or an agent.
pub trait MesosProcess: Sync {
    /// Its name in libprocess.
    const NAME: &'static str;

    /// All flags with a value.
    fn flags(&self) -> &[(String, String)];

    /// Rate limit of `/metrics/snapshot`.
    fn metrics_rate(&self) -> &RateLimiter;

    /// Current values of all metrics.
    fn metrics(&self) -> impl Future<Output = Result<Snapshot, ErrorResponse>> + Send;

    /// The files that clients may read; with `path` at least the one that this path belongs to.
    fn attached_paths(
        &self,
        path: Option<&str>,
    ) -> impl Future<Output = Result<AttachedPaths, ErrorResponse>> + Send;
}

/// Handles a request for a page. Mesos: any method is accepted while there is no authorization.
pub async fn page<P: MesosProcess>(
    process: &P,
    page: ProcessPage,
    query: Query,
    connection: ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let callback = jsonp::callback(&query).map_err(bad_request)?;
    let json = match page {
        ProcessPage::Version => legacy_json::object(|o| o.version()),
        ProcessPage::Flags => legacy_json::object(|o| o.flags(process.flags())),
        ProcessPage::Metrics => {
            metrics::timeout(&query).map_err(bad_request)?;
            process.metrics_rate().acquire().await;
            process.metrics().await?.json()
        }
        ProcessPage::Logging => {
            let level = logging::toggle(&query)?;
            return Ok(if level.is_empty() { empty(StatusCode::OK) } else { text(StatusCode::OK, &level) });
        }
        ProcessPage::Processes => json!([{ "id": P::NAME, "events": [] }]).to_string().into_bytes(),
        ProcessPage::System => System::read().json(),
        ProcessPage::Download => {
            let attached = process.attached_paths(Some(path_of(&query))).await?;
            let download = files::download(attached, query, move || connection.force_close()).await?;
            return Ok(download.into_response());
        }
        ProcessPage::Browse | ProcessPage::Read => {
            let attached = process.attached_paths(Some(path_of(&query))).await?;
            let read = move || match page {
                ProcessPage::Browse => files::browse(&attached, &query),
                _ => files::read(&attached, &query),
            };
            blocking(read).await??.to_string().into_bytes()
        }
        ProcessPage::Debug => files::debug(&process.attached_paths(None).await?).to_string().into_bytes(),
    };
    Ok(jsonp::response(callback.as_deref(), json))
}

/// The path in a query for files; empty if it is missing.
fn path_of(query: &Query) -> &str {
    query.get("path").unwrap_or_default()
}

/// Defines a function for the operator calls of masters or agents. Their messages have the same fields, but different
/// types.
macro_rules! operator_calls {
    ($function:ident, $server:ident) => {
        /// Handles an operator call; none if it isn't one that masters and agents have in common.
        pub async fn $function(
            process: &impl MesosProcess,
            call: &v1::$server::Call,
            media: ContentType,
        ) -> Result<Option<Response<Body>>, ErrorResponse> {
            use v1::$server::call::Type;
            use v1::$server::response;

            let mut message = v1::$server::Response::default();
            match call.r#type() {
                Type::GetHealth => message.get_health = Some(response::GetHealth { healthy: true }),
                Type::GetFlags => {
                    let flags = process.flags().iter().cloned();
                    let flags = flags.map(|(name, value)| v1::Flag { name, value: Some(value) }).collect();
                    message.get_flags = Some(response::GetFlags { flags });
                }
                Type::GetVersion => {
                    let version_info = crate::version::info();
                    message.get_version = Some(response::GetVersion { version_info });
                }
                Type::GetMetrics => {
                    // In Mesos the timeout bounds the wait for slow metrics; there are none here.
                    required(call.get_metrics.as_ref(), "get_metrics")?;
                    let metrics = process.metrics().await?.messages();
                    message.get_metrics = Some(response::GetMetrics { metrics });
                }
                Type::GetLoggingLevel => {
                    message.get_logging_level = Some(response::GetLoggingLevel { level: logging::level() });
                }
                Type::SetLoggingLevel => {
                    let call = required(call.set_logging_level.as_ref(), "set_logging_level")?;
                    logging::set_by_call(call.level, call.duration.nanoseconds)?;
                    return Ok(Some(empty(StatusCode::OK)));
                }
                Type::ListFiles => {
                    let call = required(call.list_files.clone(), "list_files")?;
                    let attached = process.attached_paths(Some(&call.path)).await?;
                    let file_infos = blocking(move || files::list_files(&attached, &call.path)).await??;
                    message.list_files = Some(response::ListFiles { file_infos });
                }
                Type::ReadFile => {
                    let call = required(call.read_file.clone(), "read_file")?;
                    let attached = process.attached_paths(Some(&call.path)).await?;
                    let read =
                        move || files::find(&attached, &call.path)?.chunk(Some(call.offset), call.length);
                    let chunk = blocking(read).await??;
                    message.read_file =
                        Some(response::ReadFile { size: chunk.size, data: chunk.data.into() });
                }
                _ => return Ok(None),
            }

            // Mesos: the types of call and response have the same name.
            message.r#type = response::Type::from_str_name(call.r#type().as_str_name()).map(Into::into);
            Ok(Some(encoded(media, &message)))
        }
    };
}

operator_calls!(master_call, master);
operator_calls!(agent_call, agent);
