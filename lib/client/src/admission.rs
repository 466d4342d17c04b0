//! Asks an agent why it would refuse to start workloads.

use api::admission::{MAX_WORKLOADS, Needs, ROUTE, Refusal};
use serde_json::json;

use super::{AgentClient, json_request, parse};
use crate::error::{Error, Result};
use crate::text::visible;

impl AgentClient {
    /// The refusals of each workload, in the same order.
    pub async fn admission(&self, workloads: &[Needs]) -> Result<Vec<Vec<Refusal>>> {
        let mut refusals = Vec::new();
        for batch in workloads.chunks(MAX_WORKLOADS) {
            let response = self.send(&json_request(ROUTE, &json!(batch))).await?;
            if !response.status.is_success() {
                let why = format!("{} {}", response.status, visible(&response.message()));
                return Err(Error::refused(&response, why));
            }
            let mut answers: Vec<Vec<Refusal>> =
                parse(&response.body).map_err(|why| Error::unexpected(ROUTE, why))?;
            // Keeps the results aligned with the workloads, even if the agent's list has another length.
            answers.resize_with(batch.len(), Vec::new);
            refusals.extend(answers);
        }
        Ok(refusals)
    }
}
