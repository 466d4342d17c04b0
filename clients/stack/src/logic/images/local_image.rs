//! Advice for a project whose image exists only in the local Docker, from which agents can't pull.

use model::cluster_images::HOST;
use model::image_pull::{ImageChoice, is_tag};

/// A sentence after a period, if the registry refuses a tag that has never run. Docker Hub answers 401 for a repository
/// that doesn't exist, so every refusal counts.
pub fn advice(image: &str, choice: &ImageChoice) -> Option<String> {
    let is_unknown = choice.is_refused && choice.image.is_none();
    (is_unknown && is_tag(image) && !image.starts_with(HOST)).then(|| {
        format!(
            ". If only your local Docker has the image, run `docker save -o image.tar {image}` and `tepui image push \
             docker-archive:image.tar {HOST}/STACK/NAME`, and deploy that name"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refused_tag_may_be_local() {
        let choice = |is_refused| ImageChoice { is_refused, ..ImageChoice::default() };
        assert!(advice("app:dev", &choice(true)).unwrap().contains("`docker save -o image.tar app:dev`"));

        assert_eq!(advice("app:dev", &choice(false)), None);
        assert_eq!(advice("tepui.internal/shop/app", &choice(true)), None);
        assert_eq!(advice(&format!("app@sha256:{}", "0".repeat(64)), &choice(true)), None);
    }
}
