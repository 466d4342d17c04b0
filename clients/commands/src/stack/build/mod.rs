//! Makes and pushes the images of a stack that has passed validation: its builds and its large directories. Nothing is
//! pushed until all are made, and nothing is deployed until all are pushed.

mod builder;
mod hash_cache;
mod listing;
pub(crate) mod pack;
pub(crate) mod prebuilt;
pub(crate) mod push;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use background::spawn_blocking;
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use command_line::print::{self, visible};
use compose::build::{Build, LargeDirectory, UNKNOWN_DIGEST};
use compose::{Location, Project};
use model::cluster_images::{self, Repository};
use stack::logic::images::build::{Builder, Building, Work};
use stack::logic::planner::options::Options;
use stack::progress::warn;
use stack::registry::Registry;
use tempfile::TempDir;

use self::builder::{BuiltImage, Program, Request, is_host_platform};
use self::listing::Listing;
use crate::cluster_images::local::{LocalImage, scratch_parent};
use crate::cluster_images::upload;

model::flags! {
    /// Flags for services with `build`.
    pub struct BuildFlags {
        /// Compose: also build the services that have both `build` and `image`. --no_build builds nothing, and keeps
        /// the deployed images; `up` still deploys what `compose build` has made.
        build: bool,
        tools: BuilderFlags,
    }

    /// Flags that say how images are built, and where they go.
    pub struct BuilderFlags {
        /// Compose: docker, podman or buildah. Default: the first of them that works.
        builder: Option<String>,
        /// Compose: more arguments for the builder's `build` command, quoted as in a shell.
        builder_args: Option<String>,
        /// Compose: push built images below this name, such as registry.example.com/team, instead of to the servers, or
        /// none. The stack keeps it.
        build_registry: Option<String>,
    }
}

pub(crate) fn read_flags(flags: &Flags) -> Result<Building, CommandError> {
    let BuildFlags { build, .. } = flags.typed();
    let BuilderFlags { builder, builder_args, build_registry } = flags.typed();
    let parse_builder = |text: &str| {
        let matching =
            Builder::ALL.into_iter().find(|candidate| candidate.name().eq_ignore_ascii_case(text.trim()));
        matching.ok_or_else(|| builder.invalid_value(text, "expected docker, podman or buildah"))
    };

    let parse_registry = |text: &str| {
        let name = text.trim().trim_start_matches("https://").trim_end_matches('/').to_ascii_lowercase();
        if name == "none" || name == cluster_images::HOST {
            return Ok(None);
        }
        let host = name.split('/').next().unwrap_or_default();
        let is_outside = (host.contains(['.', ':']) || host == "localhost") && host != cluster_images::HOST;
        // A repository's name has no colon, so the one before a port is replaced for this check.
        if is_outside && name.replacen(':', ".", 1).parse::<Repository>().is_ok() {
            Ok(Some(name))
        } else {
            Err(build_registry.invalid("expected a name such as registry.example.com/team, or none"))
        }
    };

    let arguments =
        compose::split_command(builder_args.text().unwrap_or_default(), &Location::default(), |text| {
            warn(text);
        });
    Ok(Building {
        is_wanted: build.is_given().then_some(build.get()?),
        builder: builder.text().map(parse_builder).transpose()?,
        arguments: arguments.map_err(|problem| builder_args.invalid_value("…", problem.message))?,
        registry: build_registry.text().map(parse_registry).transpose()?,
        ..Building::default()
    })
}

/// An image that waits for its push.
struct Made<'a> {
    service: &'a str,
    repository: &'a str,
    /// The start of its line in the output.
    origin: String,
    content: Content,
    scratch: TempDir,
}

#[derive(Clone)]
enum Content {
    Exported(Arc<LocalImage>),
    /// With the directory's fingerprint.
    Packed(Arc<LocalImage>, String),
    /// For an outside registry, whose credentials, certificates and proxy only the builder knows.
    InBuilder(Arc<BuiltImage>),
}

/// The results for a directory, which several services may mount.
#[derive(Default)]
struct Packing {
    /// With the fingerprint.
    listed: Option<(Arc<Listing>, String)>,
    /// With the layers that it lacks, since the registry has them.
    image: Option<(Arc<LocalImage>, BTreeMap<String, u64>)>,
}

/// Builds and packs all images, and then pushes them. Returns the name of each image by its repository. A dry run
/// pushes nothing.
pub(crate) async fn run(
    work: &Work,
    registry: Option<&Registry>,
    project: &Project,
    options: &Options,
) -> anyhow::Result<BTreeMap<String, String>> {
    let registry = if options.is_dry_run { None } else { registry };
    if work.needs_servers() && !options.is_dry_run {
        let advice =
            "only a cluster of `tepui server` keeps built images; name a registry with --build_registry";
        registry.context(advice)?.ping().await?;
    }

    let mut names = BTreeMap::new();
    let mut images = Vec::new();
    if !work.builds.is_empty() {
        let builder = Program::find(options.building.builder).await?;
        builder.remove_stale_tags().await;
        for group in work.shared_builds(&options.building) {
            let services = Vec::from_iter(group.iter().map(|build| build.service.as_str())).join(", ");
            let made = Box::pin(build(work, builder, &group, project, &options.building)).await;
            images.extend(made.with_context(|| format!("failed to build {services}"))?);
        }
    }

    let mut packings = BTreeMap::<_, Packing>::new();
    for directory in &work.directories {
        let packing = packings.entry((&directory.source, &directory.except)).or_default();
        let made = Box::pin(pack(work, directory, packing, registry, &mut names)).await;
        let failure =
            || format!("service {}: failed to mount {}", directory.service, directory.source.display());
        images.extend(made.with_context(|| directory.location.problem(failure()).to_string())?);
    }

    for made in &images {
        let name = Box::pin(made.push(registry)).await;
        let name = name.with_context(|| format!("failed to push {}", made.repository))?;
        names.insert(made.repository.to_owned(), name);
    }
    Ok(names)
}

/// Builds one image for a group. Each service keeps its own repository, so that it doesn't restart when another
/// one is renamed or gets other inputs.
async fn build<'a>(
    work: &Work,
    builder: Program,
    group: &[&'a Build],
    project: &Project,
    building: &Building,
) -> anyhow::Result<Vec<Made<'a>>> {
    let Build { inputs, service, repository, platforms, .. } = group[0];
    let default_platform = work.platforms.first().or(platforms.first());
    let wanted = inputs.platform.as_ref().or(default_platform);
    // Without a cluster, `compose build` may have built for another platform than the agents have.
    let earlier = building.prebuilt.get(service).filter(|earlier| match (&earlier.platform, wanted) {
        (Some(built), Some(wanted)) => built == wanted,
        (None, Some(wanted)) => is_host_platform(wanted),
        (_, None) => true,
    });

    ensure!(
        earlier.is_some() || building.is_allowed(),
        "the result of `tepui compose build` is for another platform; run that again"
    );
    if earlier.is_none()
        && let Some(name) = inputs.variables.iter().find(|name| !project.environment.contains_key(*name))
    {
        bail!("the variable {} of a build secret is not set", visible(name));
    }
    for build in group {
        if let Some(why) = &build.pull_failure {
            print::note(visible(&format!("{}: {why}. Building it instead", build.service)));
        }
    }

    let kept = if building.keeps_results { group } else { &[] };
    let kept_tags: Vec<String> = kept.iter().map(|build| prebuilt::tag(project, &build.service)).collect();
    let platform = inputs.platform.as_ref().or(default_platform.filter(|name| !builder.is_native(name)));
    let names = group.iter().flat_map(|build| [&build.repository].into_iter().chain(&build.local_name));
    let request = Request {
        inputs,
        project,
        platform: platform.map(String::as_str),
        names: names.chain(&kept_tags).map(String::as_str).collect(),
        arguments: &building.arguments,
    };

    let directories = group.iter().map(|_| scratch()).collect::<anyhow::Result<Vec<_>>>()?;
    let (image, origin) = if let Some(earlier) = earlier {
        let image = Program(earlier.builder).reuse(&prebuilt::tag(project, service)).await;
        let image = image.context("the result of `tepui compose build` is gone; --build builds it again")?;
        (image, "uses the result of `tepui compose build`".to_owned())
    } else {
        (builder.build(&request, directories[0].path()).await?, format!("built with {}", builder.name()))
    };
    if !kept_tags.is_empty() {
        prebuilt::remember(project, group, builder.0, wanted, building.has_arguments);
    }

    let content = if cluster_images::split(repository).is_some() {
        let file = directories[0].path().join("image.tar");
        image.export(&file).await?;
        Content::Exported(Arc::new(LocalImage::open(&file, None).context("can't read the exported image")?))
    } else {
        Content::InBuilder(Arc::new(image))
    };

    let made = group.iter().zip(directories).map(|(build, scratch)| Made {
        service: &build.service,
        repository: &build.repository,
        origin: origin.clone(),
        content: content.clone(),
        scratch,
    });
    Ok(made.collect())
}

/// Packs a large directory into an image. Returns `None` if the deployed image is current. A dry run has no `registry`:
/// it only adds the image's name to `names`, and returns `None` too.
async fn pack<'a>(
    work: &Work,
    directory: &'a LargeDirectory,
    packing: &mut Packing,
    registry: Option<&Registry>,
    names: &mut BTreeMap<String, String>,
) -> anyhow::Result<Option<Made<'a>>> {
    let LargeDirectory { service, repository, deployed, source, .. } = directory;
    let (listing, fingerprint) = match packing.listed.clone() {
        Some(listed) => listed,
        None => {
            let directory = directory.clone();
            let list = move || {
                let listing = Listing::read(&directory)?;
                pack::fingerprint(&directory, &listing).map(|fingerprint| (Arc::new(listing), fingerprint))
            };
            packing.listed.insert(spawn_blocking(list).await??).clone()
        }
    };

    let prefix = format!("{repository}:{fingerprint}@");
    let unchanged = deployed.as_ref().and_then(|name| name.strip_prefix(&prefix));
    let Some(registry) = registry else {
        names.insert(repository.clone(), format!("{prefix}{}", unchanged.unwrap_or(UNKNOWN_DIGEST)));
        return Ok(None);
    };
    if let Some(digest) = unchanged
        && registry.has(&on_servers(repository)?, format!("manifests/{digest}")).await?
    {
        return Ok(None);
    }

    let scratch = scratch()?;
    let scratch_path = scratch.path().to_owned();
    ensure!(
        !scratch_path.starts_with(source),
        "it contains the directory for temporary files; set TMPDIR to another one"
    );

    let stored = find_stored_layers(registry, directory, &listing).await?;
    let image = match packing.image.clone().filter(|(_, lacking)| *lacking == stored) {
        Some((image, _)) => image,
        None => {
            let (directory, lacking) = (directory.clone(), stored.clone());
            let platform = work.platforms.first().cloned().unwrap_or_default();
            let pack = move || pack::image(&directory, &listing, &lacking, &platform, &scratch_path);
            Arc::new(spawn_blocking(pack).await??)
        }
    };
    packing.image = Some((image.clone(), stored));
    let origin = format!("packed {}", source.file_name().unwrap_or_default().display());
    Ok(Some(Made { service, repository, origin, content: Content::Packed(image, fingerprint), scratch }))
}

/// The layers of a directory that its repository has already, with their sizes.
async fn find_stored_layers(
    registry: &Registry,
    directory: &LargeDirectory,
    listing: &Arc<Listing>,
) -> anyhow::Result<BTreeMap<String, u64>> {
    let repository = &on_servers(&directory.repository)?;
    let (directory, listing) = (directory.clone(), listing.clone());
    let known = spawn_blocking(move || pack::known_layers(&directory, &listing)).await?;

    let lookups = known.into_iter().map(async |digest| {
        let size = registry.size(repository, format!("blobs/{digest}")).await?;
        anyhow::Ok(size.map(|size| (digest, size)))
    });
    Ok(futures_util::future::try_join_all(lookups).await?.into_iter().flatten().collect())
}

impl Made<'_> {
    /// Pushes the image, and returns the pinned name that definitions use for it.
    async fn push(&self, registry: Option<&Registry>) -> anyhow::Result<String> {
        let Made { service, repository, origin, .. } = self;
        let report = |digest: &str, rest: &str| {
            print::note(visible(&format!("{service}: {origin}; pushed {repository}@{digest:.15}{rest}")));
        };
        let (image, target, tag) = match &self.content {
            Content::InBuilder(image) => {
                let digest = image.push(repository, self.scratch.path()).await?;
                report(&digest, "");
                return Ok(format!("{repository}@{digest}"));
            }
            Content::Exported(image) => (&**image, "latest", String::new()),
            // Without a tag in the registry, it is collected when nothing uses it.
            Content::Packed(image, fingerprint) => {
                (&**image, image.root.digest.as_str(), format!(":{fingerprint}"))
            }
        };
        if let Some(registry) = registry {
            let sent = upload::push(registry, image, &on_servers(repository)?, target).await?;
            report(&image.root.digest, &format!(" ({} new)", print::bytes(sent.bytes)));
        }
        Ok(format!("{repository}{tag}@{}", image.root.digest))
    }
}

/// The repository in the servers' registry that an image name such as `tepui.internal/shop/web` refers to.
fn on_servers(name: &str) -> anyhow::Result<Repository> {
    Ok(cluster_images::split(name).unwrap_or_default().0.parse()?)
}

/// Creates a temporary directory that only this user can access.
fn scratch() -> anyhow::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("tepui-image-").permissions(std::fs::Permissions::from_mode(0o700));
    builder
        .tempdir_in(scratch_parent())
        .or_else(|_| builder.tempdir())
        .context("failed to create a temporary directory")
}
