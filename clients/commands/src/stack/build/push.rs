//! Pushes images from the builder to the registries that a project names, for `tepui compose push`.

use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, CommandResult, block_on, failed};
use command_line::print::{self, visible};
use compose::Node;
use model::cluster_images;
use stack::logic::planner::services::ServiceSelection;
use stack::registry::Registry;

use super::builder::Program;
use super::{on_servers, read_flags, scratch};
use crate::cluster_images::local::LocalImage;
use crate::cluster_images::upload;
use crate::stack::{connect, files};

pub(crate) fn execute(
    flags: &Flags,
    project: compose::Options,
    selection: &ServiceSelection,
    ignores_failures: bool,
) -> CommandResult {
    let building = read_flags(flags)?;
    let project =
        files::read_project(compose::Options { starts_nothing: true, ..project }, &selection.named)?;
    let selected = selection.resolve(&project).map_err(failed)?;

    // Each name in a registry, after the name of its image in the builder.
    let mut pushes = Vec::new();
    for (_, service) in project.services.iter().filter(|(name, _)| selected.contains(name.as_str())) {
        if let Some((build, image)) = service.get("build").zip(service.text("image")) {
            let tags = build.list("tags").iter().filter_map(Node::as_str);
            pushes.extend(std::iter::once(image).chain(tags).map(|target| (image, target)));
        }
    }
    pushes.sort_unstable();
    pushes.dedup();
    if pushes.is_empty() {
        print::note("tepui: nothing to push, since none of these services has both `build` and `image`");
        return Ok(ExitCode::SUCCESS);
    }

    let failures = block_on(async {
        let needs_servers = pushes.iter().any(|(_, target)| cluster_images::split(target).is_some());
        let registry = if needs_servers { connect(flags).await?.registry } else { None };
        let builder = Program::find(building.builder).await.map_err(failed)?;

        let mut failures = 0_usize;
        for &(image, target) in &pushes {
            match Box::pin(push(builder, registry.as_ref(), image, target)).await {
                Ok(()) => print::note(visible(&format!("{target}: pushed"))),
                Err(error) => {
                    failures += 1;
                    print::note(format_args!("tepui: {}: {error:#}", visible(target)));
                }
            }
        }
        Ok::<_, CommandError>(failures)
    })?;

    if failures > 0 && !ignores_failures {
        return Err(failed(anyhow!("failed to push {failures} of the images")));
    }
    Ok(ExitCode::SUCCESS)
}

async fn push(
    builder: Program,
    registry: Option<&Registry>,
    image: &str,
    target: &str,
) -> anyhow::Result<()> {
    let built = builder.reuse(image).await.context("it isn't built; run `tepui compose build`")?;
    let Some((_, tag)) = cluster_images::split(target) else { return built.push_as(target, None).await };

    // The builder has no credentials for the servers.
    let registry = registry.context("only a cluster of `tepui server` keeps images")?;
    let scratch = scratch()?;
    let file = scratch.path().join("image.tar");
    built.export(&file).await?;
    upload::push(registry, &LocalImage::open(&file, None)?, &on_servers(target)?, tag).await.map(drop)
}
