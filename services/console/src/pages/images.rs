//! `/ui/images`: what `tepui image list --cluster` prints.

use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::cluster_images::{ImageList, LIST_PATH, MISSING_PATH, QuotaUse, StoredImage};

use super::list::{Cell, List, joined};
use super::short_digest;
use crate::amounts::bytes;
use crate::frame::{NavItem, error_page};
use crate::session::PageRequest;

/// The stored images, and the names of those of which the server has no copy.
async fn fetch(request: &PageRequest) -> Result<(ImageList, Vec<String>), RequestError> {
    let why = "Only the console of `tepui server` lists images.";
    let cluster =
        request.cluster().ok_or_else(|| RequestError::Refused(StatusCode::NOT_FOUND, why.to_owned()))?;
    Ok((cluster.get(LIST_PATH).await?, cluster.get(MISSING_PATH).await?))
}

pub async fn show(request: PageRequest) -> Response {
    let (stored, missing) = match fetch(&request).await {
        Ok(lists) => lists,
        Err(why) => return error_page(&request, NavItem::Images, "list of images", &why),
    };

    let warning = |name: &String| {
        format!(
            "The server has no copy of {}. If this lasts, push it again with `tepui apply`.",
            short_digest(name)
        )
    };
    let remark = |(path, quota): (&String, &QuotaUse)| {
        format!("{path} uses {} of {}.", bytes(quota.used as f64), bytes(quota.limit as f64))
    };

    let list = List {
        nav_item: NavItem::Images,
        title: "Images",
        noun: "images",
        source: "tepui image list --cluster",
        summary: "The images that the servers keep. `tepui apply` builds and pushes those of a Compose project.",
        button: None,
        columns: &["Name", "Tags", "Size", "Pushed", "Backed up", "Digest"],
        rows: stored.images.iter().map(row).collect(),
        warnings: missing.iter().map(warning).collect(),
        remarks: stored.quotas.iter().map(remark).collect(),
    };
    list.show(&request).await
}

fn row(image: &StoredImage) -> Vec<Cell> {
    vec![
        Cell::text(&image.name),
        Cell::text(joined(&image.tags)),
        Cell::text(bytes(image.bytes as f64)),
        Cell::time(Some(image.pushed as f64)),
        Cell::text(if image.is_backed_up { "yes" } else { "no" }),
        Cell::code(&image.digest),
    ]
}
