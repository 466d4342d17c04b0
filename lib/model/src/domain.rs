//! Fault domains: region and zone of a master or agent.

use wire::InvalidInput;
use wire::v1::DomainInfo;

const EXPECTED: &str = "expected {\"fault_domain\":{\"region\":{\"name\":\"r\"},\"zone\":{\"name\":\"z\"}}}";

/// Parses a domain in JSON.
///
/// # Errors
/// Describes the expected format. Mesos: a domain without a fault domain is refused.
pub fn parse(text: &str) -> Result<DomainInfo, InvalidInput> {
    let domain: DomainInfo =
        wire::json::from_slice(text.as_bytes()).map_err(|why| format!("{why}; {EXPECTED}"))?;
    let has_region_and_zone =
        domain.fault_domain.as_ref().is_some_and(|f| !f.region.name.is_empty() && !f.zone.name.is_empty());
    if has_region_and_zone { Ok(domain) } else { Err(EXPECTED.to_owned().into()) }
}

/// The region, if there is one.
pub fn region(domain: Option<&DomainInfo>) -> Option<&str> {
    Some(domain?.fault_domain.as_ref()?.region.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_domain_requires_region_and_zone() {
        let domain = parse(r#"{"fault_domain":{"region":{"name":"eu"},"zone":{"name":"a"}}}"#).unwrap();
        assert_eq!(region(Some(&domain)), Some("eu"));
        assert_eq!(region(None), None);
        for bad in [
            "",
            "eu",
            "[]",
            "{}",
            r#"{"fault_domain":{"region":{"name":"eu"}}}"#,
            r#"{"fault_domain":{"region":{"name":""},"zone":{"name":"a"}}}"#,
        ] {
            assert!(parse(bad).unwrap_err().to_string().contains("expected {"), "{bad}");
        }
    }
}
