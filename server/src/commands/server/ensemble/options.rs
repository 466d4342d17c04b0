//! The flags of `tepui server` that concern ZooKeeper.

use ::ensemble::Installation;
use cluster::{Ensemble, Membership};
use coordination::ZooKeeperUrl;
use model::flags::{BadFlag, FlagValues};

use super::EnsembleError;

/// Parts of the names of ZooKeeper's settings that could open the cluster's state to other clients.
const PROTECTED: [&str; 8] =
    ["admin.", "auth", "clientport", "cnxnfactory", "portunification", "skipacl", "ssl", "superuser"];

model::flags! {
    pub struct EnsembleFlags {
        /// Store the cluster's state in an existing ZooKeeper ensemble instead of running one:
        /// zk://[user:password@]host1:2181,host2:2181/path. Needed only on the first server.
        zk: Option<String>,
    }
}

#[derive(Clone, Debug)]
pub struct Options {
    pub(super) zk: Option<ZooKeeperUrl>,
    /// The operator's flags for this server's member.
    pub(super) member: FlagValues,
}

impl Options {
    pub fn from_flags(flags: &EnsembleFlags, member: FlagValues) -> Result<Options, BadFlag> {
        let zk = flags.zk.trimmed().map(str::parse::<ZooKeeperUrl>).transpose();
        // The value may have a password.
        let zk = zk.map_err(|why| flags.zk.invalid_value("zk://…", why))?;
        let member_flags = ::ensemble::Flags::from(&member);
        for flag in [&member_flags.zookeeper_settings, &member_flags.java_options] {
            let text = flag.text().unwrap_or_default().to_lowercase();
            let mut names =
                text.split([';', ' ', '\t', '\n']).filter_map(|setting| setting.split('=').next());
            if let Some(name) = names.find(|name| PROTECTED.iter().any(|word| name.contains(word))) {
                return Err(
                    flag.invalid_value(name, "the server sets ZooKeeper's TLS, authentication and ports")
                );
            }
        }
        ::ensemble::Config::from_flags(&member_flags)?;
        Ok(Options { zk, member })
    }

    /// The same options without `--zk`, which in a rehearsal would name production's ensemble.
    pub fn without_external_ensemble(self) -> Options {
        Options { zk: None, ..self }
    }

    /// Checks that the flags fit the cluster, and that a joining server can run a member.
    pub fn check(&self, membership: &Membership) -> Result<(), EnsembleError> {
        let storage = &membership.view.storage;
        if storage.embedded_server() == Some(membership.address) {
            return Ok(());
        }
        // The tuple is the cluster's ensemble, `--zk`, and the server that has the embedded stores.
        match (storage.ensemble(), &self.zk, storage.embedded_server()) {
            (Some(Ensemble::External { url }), Some(_), _) if self.given_for(url).is_none() => {
                Err(EnsembleError::OtherEnsemble(url.clone()))
            }
            (Some(Ensemble::External { .. }), ..) => Ok(()),
            (_, Some(_), Some(first)) => Err(EnsembleError::NotFirst(first)),
            (_, Some(_), None) => Err(EnsembleError::OtherEnsemble("its own ensemble".to_owned())),
            // A server that has run before is useful without its member, which reports the missing package.
            _ if membership.view.server(membership.address).is_some_and(|server| server.has_started) => {
                Ok(())
            }
            _ => {
                let ::ensemble::Flags { java, zookeeper, .. } = (&self.member).into();
                Ok(Installation::find(java.path().as_deref(), zookeeper.path().as_deref()).map(drop)?)
            }
        }
    }

    /// The value of `--zk` without credentials, as the view has it.
    pub(super) fn public_url(&self) -> Option<String> {
        self.zk.as_ref().map(|zk| format!("zk://{}{}", zk.servers(), zk.path()))
    }

    /// The value of `--zk` if it names the ensemble at `url`, possibly with some servers replaced.
    pub(super) fn given_for(&self, url: &str) -> Option<&ZooKeeperUrl> {
        let stored_url: ZooKeeperUrl = url.parse().ok()?;
        let servers = stored_url.servers();
        let is_stored = |server: &str| servers.split(',').any(|stored| stored == server);
        self.zk.as_ref().filter(|zk| zk.path() == stored_url.path() && zk.servers().split(',').any(is_stored))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_zk(url: &str) -> Result<Options, BadFlag> {
        let mut flags = EnsembleFlags::default();
        flags.zk.set(url);
        Options::from_flags(&flags, FlagValues::default())
    }

    #[test]
    fn zk_flag_can_change_hosts_but_not_the_ensemble() {
        let options = with_zk("zk://me:secret@a,d/tepui").unwrap();
        assert_eq!(options.public_url().unwrap(), "zk://a:2181,d:2181/tepui");
        assert!(options.given_for("zk://a:2181,b:2181/tepui").is_some());
        assert!(options.given_for("zk://a:2181,b:2181/other").is_none());
        assert!(options.given_for("zk://b:2181,c:2181/tepui").is_none());
        assert!(!with_zk("zk://me:secret@a").unwrap_err().to_string().contains("secret"));
    }
}
