//! Parses `--master`: a master's address, or the URL of the ZooKeeper ensemble in which the leader is elected.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use crate::LeaderDetector;
use crate::address::{BadAddress, HostPort, without_login};
use crate::standalone::Standalone;
use crate::url::{BadUrl, ZooKeeperUrl};
use crate::zookeeper::ZooKeeper;

/// How to find the leading master.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MasterLocator {
    /// At this address. If another master leads, this one redirects to it.
    At(HostPort),
    /// In this ZooKeeper ensemble.
    Ensemble(ZooKeeperUrl),
}

/// A text that is neither an address nor a ZooKeeper URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MasterLocatorError {
    /// An invalid ZooKeeper URL.
    #[error(transparent)]
    Url(#[from] BadUrl),
    /// An invalid address.
    #[error(transparent)]
    Address(#[from] BadAddress),
}

impl MasterLocatorError {
    /// The reason without the invalid text, for messages that already show it. [`BadAddress`] would repeat the text.
    pub fn reason(&self) -> String {
        match self {
            MasterLocatorError::Url(why) => why.to_string(),
            MasterLocatorError::Address(_) => {
                "expected host:port without credentials, such as 127.0.0.1:5050".to_owned()
            }
        }
    }
}

/// No leader was found in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0} has no leading master after {1:?}; check that ZooKeeper has a quorum, and that masters are \
     running with the same --zk"
)]
pub struct NoLeaderError(ZooKeeperUrl, Duration);

impl FromStr for MasterLocator {
    type Err = MasterLocatorError;

    fn from_str(text: &str) -> Result<MasterLocator, MasterLocatorError> {
        if ZooKeeperUrl::is_one(text) {
            return Ok(MasterLocator::Ensemble(text.parse()?));
        }
        Ok(MasterLocator::At(text.parse()?))
    }
}

/// Hides the password.
impl fmt::Display for MasterLocator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MasterLocator::At(address) => write!(f, "{address}"),
            MasterLocator::Ensemble(url) => write!(f, "{url}"),
        }
    }
}

impl MasterLocator {
    /// Shortens an invalid text for messages: removes anything that could be credentials.
    pub fn hide_login(text: &str) -> String {
        if ZooKeeperUrl::is_one(text) { "zk://…".to_owned() } else { without_login(text) }
    }

    /// Starts a detector. Must be called within a tokio runtime.
    pub fn detector(&self, session_timeout: Duration) -> Arc<dyn LeaderDetector> {
        match self {
            MasterLocator::At(address) => Arc::new(Standalone::at(address.clone())),
            MasterLocator::Ensemble(url) => Arc::new(ZooKeeper::start(url.clone(), session_timeout)),
        }
    }

    /// Waits for the leader's address, for at most `limit`.
    pub async fn find(&self, limit: Duration) -> Result<HostPort, NoLeaderError> {
        let url = match self {
            MasterLocator::At(address) => return Ok(address.clone()),
            MasterLocator::Ensemble(url) => url,
        };
        let detector = self.detector(limit);
        let mut leader = detector.leader();
        let outcome = tokio::time::timeout(limit, leader.wait_for(Option::is_some)).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.ok()?.clone());
        outcome.map(|leader| leader.address).ok_or_else(|| NoLeaderError(url.clone(), limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_zk_urls_are_displayed_without_a_password() {
        let shown = |text: &str| text.parse::<MasterLocator>().map(|found| found.to_string());
        assert_eq!(shown("10.0.0.1:5050").unwrap(), "10.0.0.1:5050");
        assert_eq!(shown("zk://me:secret@h:1/m").unwrap(), "zk://me:…@h:1/m");
        assert!(shown("zk://h").unwrap_err().to_string().contains("zk://host1:2181"));
        assert!(shown("h").unwrap_err().to_string().contains("host:port"));
    }
}
