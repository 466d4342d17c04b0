//! Lends the files of an image that was just pulled to requests that put them into a volume.
//!
//! Only the master resolves pull secrets. So a client first has it pull the image, and then names that pull.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use model::project_files::PulledImage;

use super::fence;
use super::image::WantedImage;
use super::outcome::{blocking, failed};
use super::provisioner::LayerWork;
use super::steps::Steps;
use crate::logic::LaunchFailure;
use crate::service::Confinement;
use crate::service::random::random;
use crate::service::volume_dirs::DESTROYED;

/// How long a pull can be named. The other images of a deploy may take this much longer.
const LIFETIME: Duration = Duration::from_secs(60 * 60);
const MAX_PULLS: usize = 1024;

/// The pulls that have succeeded, with their credentials, oldest first.
#[derive(Default)]
pub(super) struct RecentPulls(Mutex<VecDeque<(Instant, String, WantedImage)>>);

impl RecentPulls {
    pub(super) fn add(&self, path: &str, image: WantedImage) {
        let mut pulls = lock(&self.0);
        pulls.retain(|(at, other_path, other)| {
            at.elapsed() < LIFETIME && (other_path != path || other.name != image.name)
        });
        if pulls.len() >= MAX_PULLS {
            pulls.pop_front();
        }
        pulls.push_back((Instant::now(), path.to_owned(), WantedImage { force: false, ..image }));
    }

    pub(super) fn find(&self, pulled: &PulledImage) -> Option<WantedImage> {
        let pulls = lock(&self.0);
        let mut recent = pulls.iter().filter(|(at, ..)| at.elapsed() < LIFETIME);
        let (_, _, image) =
            recent.find(|(_, path, image)| *path == pulled.path && image.name == pulled.name)?;
        Some(image.clone())
    }
}

/// Opens an image under the rules of a launch, and gives its layers to `work`.
pub(super) async fn lend(
    steps: Arc<Steps>,
    confinement: &Confinement,
    wanted: WantedImage,
    work: LayerWork,
) -> Result<(), LaunchFailure> {
    let fence = fence::of(&steps.network, confinement).await?;
    let app = confinement.image_grantee();
    let image = steps.provisioner.pull_image(confinement, app, wanted, fence, Arc::default()).await?;

    // After a crash, the agent's next start deletes what is in this directory.
    let directory = steps.paths.work_dir().join(DESTROYED).join(hex::encode(random::<8>()));
    blocking(move || steps.provisioner.with_layers(&image, &directory, work)).await?.map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_lends_its_credentials_only_to_its_own_path_and_image() {
        let secret = Some("password".to_owned());
        let image = WantedImage { name: "web:1".to_owned(), force: true, secret, fetched: None };
        let pulls = RecentPulls::default();
        pulls.add("/shop/web", image.clone());

        let find = |name: &str, path: &str| pulls.find(&PulledImage { name: name.into(), path: path.into() });
        assert_eq!(find("web:1", "/shop/web"), Some(WantedImage { force: false, ..image }));
        assert_eq!([find("web:1", "/blog/web"), find("web:2", "/shop/web")], [None, None]);
    }
}
