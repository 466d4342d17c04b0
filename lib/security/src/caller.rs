//! The client of a request.

use std::net::IpAddr;
use std::sync::Arc;

use model::client_name;

use crate::access::{Subject, TokenScope};
use crate::authenticator::Principal;

/// The client of a request: who it is for permissions, and how logs name it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// Authenticated principal, if any.
    pub principal: Option<String>,
    /// Principal and address, from [`model::client_name`].
    pub name: String,
    /// Where the request comes from. None for a component that calls itself.
    pub address: Option<IpAddr>,
    /// The client's address, if a trusted proxy at `address` has reported it.
    pub forwarded_client: Option<IpAddr>,
    /// Groups and limits of the client's token, if it has any.
    pub scope: Option<Arc<TokenScope>>,
}

impl Caller {
    /// Creates the caller of a request that comes from this address.
    pub fn new(principal: Option<String>, address: IpAddr) -> Caller {
        let name = client_name(principal.as_deref(), address);
        Caller { principal, name, address: Some(address.to_canonical()), forwarded_client: None, scope: None }
    }

    /// Creates the caller of a request from the result of its authentication.
    pub fn of(principal: Option<Principal>, address: IpAddr) -> Caller {
        let Principal { value, scope } = principal.unwrap_or_default();
        Caller { scope, ..Caller::new(value, address) }
    }

    /// The client, for decisions about permissions.
    pub fn subject(&self) -> Subject {
        Subject { name: self.principal.clone(), claimed: None, scope: self.scope.clone() }
    }
}

/// A client whose request reaches an agent through the master, and its rights as the master reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientRights {
    /// Whether the master has authenticated the client.
    pub authenticated: bool,
    /// Whether the client may use endpoints that change something.
    pub may_write: bool,
    pub caller: Caller,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_name_the_principal_and_the_address() {
        let address = IpAddr::from([10, 0, 0, 5]);
        let caller = Caller::new(Some("ops".to_owned()), address);
        assert_eq!((caller.principal.as_deref(), &*caller.name), (Some("ops"), "ops at 10.0.0.5"));
        assert_eq!(Caller::new(None, address).principal, None);
    }
}
