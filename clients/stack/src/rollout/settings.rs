//! Sends the settings of a plan that the master keeps: claims and backup schedules.

use anyhow::Context as _;
use client::text::visible;
use client::{Master, json_request};
use model::volumes::backups::Schedule;
use routing::claims::Claim;
use serde_json::{Value, json};

use crate::logic::network::default_route::NewClaim;
use crate::logic::volumes::schedules::ScheduleChange;

impl NewClaim {
    /// Shares the claim with a team.
    pub async fn take(&self, master: &Master) -> anyhow::Result<()> {
        if self.is_team {
            let body = json!({"share": {"name": Claim::catch_all(), "path": self.owner}});
            let request = json_request("/claims", &body);
            master.send(&request, "claims").await.context("failed to take the claim host:*")?;
        }
        Ok(())
    }
}

impl ScheduleChange {
    pub async fn send(&self, master: &Master) -> anyhow::Result<()> {
        let sent =
            master.send(&json_request("/volumes", &change(&self.path, self.new)), "backups of volumes").await;
        sent.map(drop).with_context(|| format!("x-tepui-backup of {}", visible(&self.path)))
    }
}

/// The body of the request that sets the schedule of a path, or with `None` removes it.
pub fn change(path: &str, schedule: Option<Schedule>) -> Value {
    json!({"schedule": {"path": path, "schedule": schedule}})
}
