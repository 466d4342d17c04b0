//! The choices with which a stack is planned.

use std::collections::BTreeSet;

use model::stacks::StackSettings;

use super::losses::Accepted;
use super::services::ServiceSelection;
use crate::logic::definitions::single_run::Decisive;
use crate::logic::images::build::Building;

/// The values of [`commands::stack::PlanFlags`], and `--volumes`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub accepted: Accepted,
    pub prune: bool,
    pub volumes: bool,
    pub adopt: bool,
    pub force: bool,
    pub overwrite_files: bool,
    /// `None` unless the flag is given. [`crate::logic::files::in_place::stored`] finds what applies in the `settings`.
    pub in_place: Option<bool>,
    pub strict: bool,
    pub pull: bool,
    /// The plan is only printed.
    pub is_diff: bool,
    /// No image is pushed.
    pub is_dry_run: bool,
    pub building: Building,
    /// The plan is for `compose run` of the named service.
    pub is_one_off: bool,
    /// That run has no command of its own, and so starts the service once more.
    pub repeats_service: bool,
    /// See [`compose::translate::Options::is_for_removal`].
    pub is_for_removal: bool,
    /// There is no `-p`, which the user may have forgotten.
    pub is_name_implied: bool,
    pub selection: ServiceSelection,
    pub decisive: Decisive,
    /// The settings from the flags; while a plan is made, completed from the stack's record.
    pub settings: StackSettings,
    pub given: GivenSettings,
    /// See [`compose::translate::Options::with_deployed_networks`].
    pub with_deployed_networks: BTreeSet<String>,
    /// See [`compose::translate::MountFacts::is_literal`].
    pub has_literal_mounts: bool,
    /// See [`crate::logic::definitions::dockerenv::may_introduce`].
    pub may_introduce_dockerenv: bool,
}

/// The settings that the command line overrides.
#[derive(Clone, Copy, Debug, Default)]
pub struct GivenSettings {
    pub dynamic_ports: bool,
    pub default_memory_limit: bool,
    pub pull_secret: bool,
}

impl Options {
    /// Completes the flags with the stored settings.
    pub fn with_stored(&self, mut settings: StackSettings) -> Options {
        if self.given.dynamic_ports {
            settings.dynamic_ports = self.settings.dynamic_ports;
        }
        if self.given.default_memory_limit {
            settings.default_memory_limit = self.settings.default_memory_limit;
        }
        if self.given.pull_secret {
            settings.pull_secret.clone_from(&self.settings.pull_secret);
        }
        if let Some(registry) = &self.building.registry {
            settings.build_registry.clone_from(registry);
        }
        Options { settings, ..self.clone() }
    }
}
