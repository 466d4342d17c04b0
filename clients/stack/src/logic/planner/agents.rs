//! The agents of the cluster with their named volumes and settings.

use std::path::Path;

use client::{Agent, AgentSettings};
use model::services::PortReport;

#[derive(Clone, Debug, Default)]
pub struct AgentState {
    pub agent: Agent,
    /// The paths of its named volumes; `None` if it is unreachable.
    pub volumes: Option<Vec<String>>,
    /// `None` if it is unreachable, or the user may not view its flags.
    pub settings: Option<AgentSettings>,
    /// Whether it or its master is too old for published ports.
    pub is_old: bool,
    /// See [`PortReport::platform`]; `None` if it is unreachable.
    pub platform: Option<String>,
    /// See [`PortReport::keeps_files`]; `None` if it is unreachable.
    pub keeps_files: Option<bool>,
    /// Why it doesn't separate services by their networks; `None` if it does, or is unreachable.
    pub separation_problem: Option<String>,
    /// See [`PortReport::mounts_subpaths`]; `None` if it is unreachable.
    pub mounts_subpaths: Option<bool>,
    /// See [`PortReport::creates_dockerenv`]; `None` if it is unreachable.
    pub creates_dockerenv: Option<bool>,
    /// See [`PortReport::has_ipv6`].
    pub has_ipv6: bool,
}

impl AgentState {
    /// Takes the agent's features from its answer to `/ports`; `None` if it is too old for that route.
    pub fn learn_features(&mut self, report: Option<PortReport>) {
        self.is_old = report.is_none();
        self.platform = report.as_ref().map(|report| report.platform.clone());

        let report = report.unwrap_or_default();
        self.keeps_files = Some(report.keeps_files);
        self.mounts_subpaths = Some(report.mounts_subpaths);
        self.creates_dockerenv = Some(report.creates_dockerenv);
        self.has_ipv6 = report.has_ipv6;
        self.separation_problem = if report.separates_networks {
            None
        } else if report.separation_problem.is_empty() {
            Some("it or its master is too old; upgrade them".to_owned())
        } else {
            Some(report.separation_problem)
        };
    }

    /// Whether it has reported its features, so that further questions are worth asking.
    pub fn has_answered(&self) -> bool {
        self.platform.is_some()
    }

    pub fn has_volume(&self, path: &str) -> bool {
        self.volumes.iter().flatten().any(|volume| volume == path)
    }

    /// Whether tasks may mount this path of the host; `None` if that is unknown.
    pub fn allows_host_path(&self, path: &str) -> Option<bool> {
        let mut dirs = self.settings.as_ref()?.host_path_volume_dirs.split(',').map(str::trim);
        Some(
            self.settings.as_ref()?.host_access.contains("paths")
                || dirs.any(|dir| !dir.is_empty() && Path::new(path).starts_with(dir)),
        )
    }

    /// Whether its containers get the cluster's DNS; `None` if that is unknown.
    pub fn has_dns(&self) -> Option<bool> {
        let settings = self.settings.as_ref()?;
        Some(!settings.dns.is_empty() || !settings.default_container_dns.is_empty())
    }
}
