//! The JSON form in which hosts receive and store their [`ClusterView`], for `#[serde(with)]`.
//!
//! Earlier versions ignore unknown fields. They would run a rehearsal as a real cluster, and send cleartext in one that
//! encrypts its traffic. So such a view is nested,
//! beside a `generation` that they can't parse and that their error quotes. Other views have their plain form.
//!
//! | guarded | what such a version refuses |
//! |---|---|
//! | `cluster.json` | to start a server or an agent |
//! | the record in the cluster's store | `tepui recover`, which would rebuild that file |
//! | the response to a join | to join, which would replace that file |

use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};
use serde_json::{Value, json};

use crate::ClusterView;

const NESTED_KEY: &str = "rehearsal_view";
const NOTICE: &str = "this is a rehearsal of a restore, which needs a newer version of tepui";
const ENCRYPTED_KEY: &str = "encrypted_view";
const ENCRYPTED_NOTICE: &str =
    "this cluster encrypts the traffic between its hosts, which needs a newer version of tepui";

/// Writes the view of a rehearsal or an encrypted cluster nested, and any other as it is.
pub fn serialize<S: Serializer>(view: &ClusterView, serializer: S) -> Result<S::Ok, S::Error> {
    if view.encryption.stage.sends_through_tunnel() {
        return json!({"generation": ENCRYPTED_NOTICE, ENCRYPTED_KEY: view}).serialize(serializer);
    }
    if !view.is_rehearsal() {
        return view.serialize(serializer);
    }
    json!({"generation": NOTICE, NESTED_KEY: view}).serialize(serializer)
}

/// Reads both forms.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ClusterView, D::Error> {
    let json = Value::deserialize(deserializer)?;
    ClusterView::deserialize(json.get(NESTED_KEY).or(json.get(ENCRYPTED_KEY)).unwrap_or(&json))
        .map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rehearsal;
    use crate::messages::Admission;

    fn admission() -> Admission {
        let storage = json!({"phase": "embedded", "server": "10.0.0.1"});
        let view = json!({"id": "c", "generation": 1, "version": 2, "servers": [], "storage": storage});
        serde_json::from_value(json!({"names": ["10.0.0.2"], "certificate": "", "view": view})).unwrap()
    }

    #[test]
    fn an_ordinary_view_keeps_its_plain_form() {
        let admission = admission();
        let plain = serde_json::to_string(&admission.view).unwrap();
        assert!(serde_json::to_string(&admission).unwrap().contains(&format!("\"view\":{plain},")));
    }

    #[test]
    fn released_agents_can_not_read_the_admission_to_a_rehearsal() {
        let mut admission = admission();
        admission.view.rehearsal = Some(Rehearsal { allows_egress: true });
        let sent = serde_json::to_value(&admission).unwrap();
        // Released versions parse the plain form.
        let error = ClusterView::deserialize(&sent["view"]).unwrap_err();
        assert!(error.to_string().contains(NOTICE), "{error}");
        assert_eq!(Admission::deserialize(&sent).unwrap().view, admission.view);
    }
}
