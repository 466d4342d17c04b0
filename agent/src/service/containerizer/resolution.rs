//! Describes a resolved image name for the master.

use std::error::Error as _;

use images::{ImageName, PullError, Resolved};
use model::error_chain;
use model::image_pull::{ImageInfo, Resolution};
use serde_json::json;

/// Converts the store's result to the master's message, which may have both an image and a failure. A local image has
/// an empty digest, and an image whose metadata is too large is replaced by an error message.
pub(super) fn of(name: &ImageName, outcome: Result<Resolved, PullError>) -> Resolution {
    let (image, failure) = match outcome {
        Err(error) => (None, Some(error)),
        Ok(Resolved { digest, config, failure }) => {
            let image = ImageInfo {
                digest: if matches!(name, ImageName::Registry(_)) {
                    digest.to_string()
                } else {
                    String::new()
                },
                platform: config.platform,
                volumes: config.volumes,
                healthcheck: serde_json::from_value(config.healthcheck).ok(),
                stop_signal: config.stop_signal,
                ports: config.ports,
            };
            (Some(image), failure)
        }
    };

    if json!(image).to_string().len() > ImageInfo::MAX_BYTES {
        let message = format!("its VOLUME and HEALTHCHECK have more than {} bytes", ImageInfo::MAX_BYTES);
        return Resolution { message, ..Resolution::default() };
    }

    Resolution {
        image,
        message: failure.as_ref().and_then(|error| Some(error_chain(error.source()?))).unwrap_or_default(),
        is_timeout: failure.as_ref().is_some_and(PullError::is_timeout),
        is_unauthorized: failure.as_ref().is_some_and(PullError::is_unauthorized),
        is_outage: failure.is_some_and(|error| error.is_outage()),
    }
}
