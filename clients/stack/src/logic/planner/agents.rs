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
    /// See [`PortReport::platform`]; `None` if it is unreachable.
    pub platform: Option<String>,
    /// Why it doesn't separate services by their networks; `None` if it does, or is unreachable.
    pub separation_problem: Option<String>,
    /// See [`PortReport::has_ipv6`].
    pub has_ipv6: bool,
}

impl AgentState {
    /// Takes the agent's features from its answer to `/ports`.
    pub fn learn_features(&mut self, report: PortReport) {
        self.platform = Some(report.platform);
        self.has_ipv6 = report.has_ipv6;
        self.separation_problem =
            if report.separates_networks { None } else { Some(report.separation_problem) };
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
