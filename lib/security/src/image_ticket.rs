//! Tickets with which one agent reads the blobs of one image from another. The master issues them with the key of the
//! serving agent, so that agent checks them without a request.

use ring::hmac;

/// The image that a ticket opens.
#[derive(Clone, Copy, Debug)]
pub struct TicketScope<'a> {
    /// Registry and repository.
    pub repository: &'a str,
    /// Digest of the index or manifest.
    pub digest: &'a str,
}

impl TicketScope<'_> {
    /// Creates the ticket for the agent with this key.
    pub fn issue(self, key: &[u8]) -> String {
        hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), self.message().as_bytes()))
    }

    /// Checks a ticket in constant time.
    pub fn is_opened_by(self, ticket: &str, key: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        hex::decode(ticket).is_ok_and(|tag| hmac::verify(&key, self.message().as_bytes(), &tag).is_ok())
    }

    fn message(self) -> String {
        format!("{}\0{}", self.digest, self.repository)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticket_grants_one_image_on_one_agent() {
        let scope = TicketScope { repository: "r.example/shop", digest: "sha256:1" };
        let ticket = scope.issue(b"key");
        assert!(scope.is_opened_by(&ticket, b"key"));
        assert!(!scope.is_opened_by(&ticket, b"other key"));
        assert!(!TicketScope { repository: "r.example/bank", ..scope }.is_opened_by(&ticket, b"key"));
        assert!(!TicketScope { digest: "sha256:2", ..scope }.is_opened_by(&ticket, b"key"));
        assert!(!scope.is_opened_by(&ticket[..32], b"key") && !scope.is_opened_by("", b"key"));
    }
}
