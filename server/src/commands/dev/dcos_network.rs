//! The network of `tepui dev` that containers join unless they name another one. DC/OS has it in every cluster.

use std::time::Duration;

use coordination::HostPort;
use http::StatusCode;
use sdk::http::{HttpClient, HttpRequest};
use serde_json::json;
use tokio::time::{Instant, sleep};
use wire::media;

/// DC/OS: name and addresses of the network.
pub const NAME: &str = "dcos";
const SUBNET: &str = "9.0.0.0/8";
/// Time limit for the master to lead.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Creates the network once the master leads. One with this name stays as it is.
pub async fn create(master: &HostPort) {
    let network = json!({"name": NAME, "subnet": SUBNET});
    let request = HttpRequest::post("/networks", media::JSON, network.to_string().into());
    let (client, deadline) = (HttpClient::new(), Instant::now() + TIMEOUT);
    loop {
        let (is_final, why) = match client.send_request(master, &request).await {
            Ok(answer) if answer.status.is_success() || answer.status == StatusCode::CONFLICT => return,
            Ok(answer) => {
                (answer.status.is_client_error(), format!("{} {}", answer.status, answer.message()))
            }
            Err(error) => (false, sdk::scheduler::error_chain(&error)),
        };
        if is_final || Instant::now() > deadline {
            tracing::warn!("the network {NAME} could not be created: {why}");
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}
