//! Client for registries with the distribution protocol (`/v2/`), protected against hostile ones.
//!
//! Pulls are built on `reqwest`; ARCHITECTURE.md says why. Pushes use `oci-client`, in `repository.rs`.

mod auth;
mod blob;
mod certificates;
mod client;
mod clients;
mod cluster;
mod config_json;
mod docker_config;
mod endpoint;
mod error;
mod error_message;
pub(crate) mod fuzzing;
mod guard;
mod helper;
mod host;
mod http;
mod manifest_cache;
mod mirrors;
mod redirected;
mod repository;
mod retries;
mod signatures;
mod tags;
mod token;
mod token_service;
mod verifier;

pub use cluster::{CLUSTER_REGISTRY, ClusterServers};
pub use docker_config::{DockerConfig, DockerConfigError};
pub use error::RegistryError;
pub use mirrors::{Mirrors, MirrorsError};
pub use tags::list_tags;
pub use token_service::find_token_service;

pub(crate) use auth::challenges;
pub(crate) use blob::is_rest;
pub(crate) use certificates::CERTS_DIR;
pub(crate) use client::{CredentialSource, Registries, RegistrySource};
pub(crate) use clients::client_builder;
pub(crate) use guard::{GuardedResolver, ip_literal, is_forbidden, is_loopback_host};
pub(crate) use http::{RateWindow, is_temporary, next_url, retry_after};
pub(crate) use repository::Repository;
pub(crate) use retries::{RETRY_RESET_BYTES, Retries, SLOW_FAILURE_COST};
pub(crate) use token::Access;
pub(crate) use verifier::config as tls_config;
