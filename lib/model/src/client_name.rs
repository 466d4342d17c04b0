//! Formats names of clients for logs.

use core::net::IpAddr;

use wire::v1;

/// Name of an HTTP client: its address, with its principal if it is authenticated.
pub fn client_name(principal: Option<&str>, address: IpAddr) -> String {
    format!("{} at {}", principal.unwrap_or("an unauthenticated client"), address.to_canonical())
}

/// The address in a [`client_name`]. The link to an agent carries only that name.
pub fn client_address(name: &str) -> Option<IpAddr> {
    name.rsplit_once(" at ")?.1.parse().ok()
}

/// Name of a scheduler with its principal.
pub fn scheduler_name(info: &v1::FrameworkInfo) -> String {
    let principal = info.principal.as_ref().map(|principal| format!(" ({principal})"));
    format!("scheduler '{}'{}", info.name, principal.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_names_include_the_principal() {
        let address: IpAddr = "::ffff:10.0.0.5".parse().unwrap();
        assert_eq!(client_name(Some("ops"), address), "ops at 10.0.0.5");
        assert_eq!(client_name(None, address), "an unauthenticated client at 10.0.0.5");
        assert_eq!(client_address(&client_name(Some("ops at home"), address)), Some(address.to_canonical()));
        let mut info = v1::FrameworkInfo { name: "marathon".to_owned(), ..Default::default() };
        assert_eq!(scheduler_name(&info), "scheduler 'marathon'");
        info.principal = Some("ops".to_owned());
        assert_eq!(scheduler_name(&info), "scheduler 'marathon' (ops)");
    }
}
