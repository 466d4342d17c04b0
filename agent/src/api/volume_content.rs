//! `POST /api/volumes` with `action=fill` or `action=copy`: puts files into a volume without a launch.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::{Response, StatusCode};
use model::error_chain;
use model::named_volumes::VolumePath;
use model::project_files::{Delivery, ImageDirectory, PulledImage};
use security::Caller;
use security::access::{Action, Object};
use wire::media;
use wire::query::Query;

use super::volumes::{audit_volume, refusal};
use super::{Api, Body, ErrorResponse, bad_request, blocking, empty, required, with_type};
use crate::service::LayerWork;
use crate::service::named_volumes::{NamedVolumes, ProjectFile, ProjectSource};
use crate::service::transfers::gate;

pub(super) async fn handle(
    api: &Api,
    query: &Query,
    caller: &Caller,
    body: &[u8],
) -> Result<Response<Body>, ErrorResponse> {
    let path = required(query.get("volume"), "volume")?.parse::<VolumePath>().map_err(bad_request)?;
    audit_volume(&path);
    serving::audit::set_summary(format!("copy files into the volume {path}"));

    let object = Object::role(path.role());
    let mut needs = vec![(Action::CreateVolume, object.clone())];
    let fills = query.get("action") == Some("fill");
    // A copy may replace files, which go to the trash.
    if !fills {
        needs.push((Action::DestroyVolume, Object { name: None, ..object }));
    }
    api.permit(caller, needs)?;

    // No backup or move copies a part of the files.
    let _guard = gate::launch(vec![path.to_string()]).await;
    if fills {
        fill(api, path, serde_json::from_slice(body).map_err(bad_request)?).await
    } else {
        copy(api, path, serde_json::from_slice(body).map_err(bad_request)?).await
    }
}

/// Offers a volume the directories of images in turn. The response tells whether it is still blank.
async fn fill(
    api: &Api,
    path: VolumePath,
    directories: Vec<ImageDirectory>,
) -> Result<Response<Body>, ErrorResponse> {
    let store = NamedVolumes::new(&api.context.paths);
    for ImageDirectory { image, target } in directories {
        let (store, volume) = (store.clone(), path.clone());
        let work = move |layers: Vec<PathBuf>| {
            let seed = |into: &Path| images::extract_directory(&layers, Path::new(&target), into);
            store.fill_if_blank(&volume, seed).map_err(|error| error_chain(&error))
        };
        lend(api, &image, &path, Box::new(work)).await?;
    }

    let is_blank = blocking(move || store.is_blank(&path)).await?.map_err(|error| refusal(&error))?;
    Ok(with_type(StatusCode::OK, media::JSON, is_blank.to_string().into()))
}

/// Copies a directory of a Compose project into its volume, as the next launch would.
async fn copy(api: &Api, path: VolumePath, delivery: Delivery) -> Result<Response<Body>, ErrorResponse> {
    let Delivery { directory, files, owners, image } = delivery;
    let mut decoded = BTreeMap::new();
    for (name, file) in files {
        let content = BASE64_STANDARD.decode(file.content).map_err(bad_request)?;
        let owner = owners.get(&name).copied();
        decoded.insert(name, ProjectFile { content, mode: file.mode, owner });
    }

    let (store, volume) = (NamedVolumes::new(&api.context.paths), path.clone());
    let deliver = move |source| store.deliver(&volume, source, directory, &owners);
    if let Some(image) = image {
        let work = move |layers| deliver(ProjectSource::Image(layers)).map_err(|error| error_chain(&error));
        lend(api, &image, &path, Box::new(work)).await?;
    } else {
        blocking(move || deliver(ProjectSource::Files(decoded))).await?.map_err(|error| refusal(&error))?;
    }
    Ok(empty(StatusCode::OK))
}

/// Gives `work` the layers of an image that was pulled for a workload which may mount the volume.
async fn lend(
    api: &Api,
    image: &PulledImage,
    volume: &VolumePath,
    work: LayerWork,
) -> Result<(), ErrorResponse> {
    volume.check_use(&image.path).map_err(bad_request)?;
    let conflict = |why: &str| ErrorResponse::new(StatusCode::CONFLICT, why);
    let prepuller = api.context.prepuller.as_ref().ok_or_else(|| conflict("This agent has no images"))?;

    let directory = NamedVolumes::new(&api.context.paths).directory(volume);
    prepuller.lend(image, directory, work).await.map_err(|why| conflict(&why))
}
