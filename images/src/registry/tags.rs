//! Lists the tags of a repository. `oci-client` can't: it hides the `Link` header, which has the cursor of the next page.

use std::collections::BTreeSet;
use std::sync::Arc;

use reqwest::header::LINK;
use reqwest::{Method, StatusCode, Url};
use serde::Deserialize;

use super::client::Registries;
use super::endpoint::{Endpoint, Missing};
use super::error::RegistryError;
use super::retries::Retries;
use super::token::Access;
use crate::printable;
use crate::progress::Progress;
use crate::reference::RegistryRef;
use crate::source::{BlobSource as _, FetchOptions, RetryListener};
use crate::store::StoreConfig;

/// 1000 tags per request are the maximum that common registries accept.
const PAGE_SIZE: usize = 1000;
/// This limit and the next two guard against a registry whose list never ends.
const MAX_TAGS: usize = 1_000_000;
const MAX_PAGES: usize = 20_000;
const MAX_PAGE_BYTES: u64 = 64 << 20;

#[derive(Default, Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
    /// Path and query of the next page.
    #[serde(skip)]
    next: Option<String>,
}

/// Lists the tags of a repository, sorted. Only the registry settings of `config` are used; mirrors are not.
pub async fn list_tags(
    config: StoreConfig,
    repository: &RegistryRef,
    progress: Arc<dyn Progress>,
) -> Result<Vec<String>, RegistryError> {
    let waiting: RetryListener = Arc::new(move |why, pause| progress.waiting(why, pause));
    let source = Registries::new(config, Access::Pull).source(repository, None, None, waiting)?;
    let list = TagList {
        endpoint: source.origin(),
        start: source.start(),
        what: format!("the tags of {}", repository.repository),
    };
    Box::pin(list.all()).await
}

struct TagList<'a> {
    endpoint: &'a Endpoint,
    start: FetchOptions,
    what: String,
}

impl TagList<'_> {
    /// Reads all pages, following `Link` headers or, if the registry sends none, paginating with `last`.
    async fn all(&self) -> Result<Vec<String>, RegistryError> {
        let mut tags = BTreeSet::new();
        let mut visited = BTreeSet::new();
        let mut path = format!("tags/list?n={PAGE_SIZE}");
        let (mut has_links, mut was_short_page) = (false, false);

        // A path that was visited before means that the pages form a cycle.
        while tags.len() < MAX_TAGS && visited.len() < MAX_PAGES && visited.insert(path.clone()) {
            let page = match self.page(&path).await {
                // Some registries accept only their own cursors in `last`.
                Err(
                    RegistryError::Status { status: 400 | 405, .. } | RegistryError::UnknownRepository { .. },
                ) if was_short_page => Page::default(),
                page => page?,
            };

            let (previous_count, page_tags) = (tags.len(), page.tags.unwrap_or_default());
            tags.extend(page_tags.iter().map(|tag| printable(tag, 128)));
            has_links |= page.next.is_some();
            was_short_page = !has_links && page_tags.len() < PAGE_SIZE;

            path = match (page.next, page_tags.last()) {
                (Some(next), _) => next,
                // Without links, the list ends with the first page that has no new tag.
                (None, Some(last)) if !has_links && tags.len() > previous_count => {
                    let last: String = form_urlencoded::byte_serialize(last.as_bytes()).collect();
                    format!("tags/list?n={PAGE_SIZE}&last={last}")
                }
                _ => return Ok(tags.into_iter().collect()),
            };
        }

        Err(self.failed(&format!("the list doesn't end after {} tags", tags.len())))
    }

    async fn page(&self, path: &str) -> Result<Page, RegistryError> {
        let mut retries = self.endpoint.retries();
        loop {
            match self.page_once(path, &mut retries).await {
                Err(error) if retries.wait_for_retry(&error, &self.start.waiting).await => {}
                outcome => return outcome,
            }
        }
    }

    async fn page_once(&self, path: &str, retries: &mut Retries) -> Result<Page, RegistryError> {
        let TagList { endpoint, start, what } = self;
        let response = endpoint.request(Method::GET, path, what.clone(), start, retries).await?;
        if response.status() == StatusCode::NOT_FOUND {
            let RegistryRef { registry, repository, .. } = endpoint.reference.clone();
            return Err(RegistryError::UnknownRepository { registry, repository });
        }
        if !response.status().is_success() {
            return Err(endpoint.refusal(response, what.clone(), Missing::Image(path)).await);
        }
        let links = response.headers().get_all(LINK);
        let next = links.iter().find_map(|header| next_page(response.url(), header.to_str().ok()?));
        let body = endpoint.http.read(&endpoint.peer, what, response, MAX_PAGE_BYTES).await?;
        let page: Page = serde_json::from_slice(&body).map_err(|error| self.failed(&error.to_string()))?;
        Ok(Page { next, ..page })
    }

    fn failed(&self, why: &str) -> RegistryError {
        let registry = self.endpoint.peer.registry.clone();
        RegistryError::Request { registry, what: self.what.clone(), why: printable(why, 300) }
    }
}

/// Path and query of the `rel=next` link. The link's host is dropped: behind a proxy it is often wrong, and no other host may
/// get the credentials.
fn next_page(current: &Url, header: &str) -> Option<String> {
    let is_next = |parameter: &str| parameter.replace(['"', ' '], "").eq_ignore_ascii_case("rel=next");
    let mut links = header.split('<').filter_map(|link| link.split_once('>'));
    let (target, _) = links.find(|(_, parameters)| parameters.split([';', ',']).any(is_next))?;
    let url = current.join(target).ok()?;
    Some(format!("/{}?{}", url.path().trim_start_matches(['/', '\\']), url.query().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_page_stays_on_the_registry() {
        let current = Url::parse("https://registry.example/v2/a/tags/list?n=9").unwrap();
        for header in [
            r#"</v2/a/tags/list?c=1,2>; rel="next""#,
            "<?c=0>; rel=prev, <?c=1,2>; REL=next",
            r#"<http://other.example//v2/a/tags/list?c=1,2>; rel="next""#,
        ] {
            assert_eq!(next_page(&current, header).unwrap(), "/v2/a/tags/list?c=1,2", "{header}");
        }
        assert_eq!(next_page(&current, "<?c=0>; rel=prev"), None);
    }
}
