//! Flags that are the same for all schedulers, and [`ServiceFlags`], through which a scheduler passes on its own.

use std::path::PathBuf;
use std::time::Duration;

use model::flags::Setting;
use serving::HttpFlags;
use serving::audit::AuditFlags;

model::shared_flags! {
    /// ZooKeeper session timeout. Another process takes over if the leader loses contact for this long. Plain numbers
    /// are milliseconds.
    pub ZkSessionTimeout: Duration = "10secs",
    /// Go on without the records that ZooKeeper has lost. It applies once: remove it after that start.
    pub AcceptEmptyStore: bool,
    /// How long the master keeps tasks running while there is no leader. Plain numbers are seconds.
    pub FailoverTimeout: Duration = "1weeks",
    /// Not supported: use --ssl_cert_file and --ssl_key_file.
    pub SslKeystorePath: Option<String>,
    /// URL of this framework's web page, as the master shows it. Default: the API's URL.
    pub WebuiUrl: Option<String>,
}

/// The flags from which a [`ServiceConfig`](crate::ServiceConfig) is read. Their help, defaults and names differ between
/// schedulers.
pub struct ServiceFlags<'a> {
    pub master: &'a Setting<String>,
    pub work_dir: &'a Setting<Option<PathBuf>>,
    pub zk: &'a Setting<Option<String>>,
    pub zk_hosts: &'a Setting<Option<String>>,
    /// The path of the records in the ensemble of `zk_hosts`.
    pub zk_path: &'a Setting<String>,
    pub zk_session_timeout: &'a Setting<Duration>,
    pub accept_empty_store: &'a Setting<bool>,
    pub framework_name: &'a Setting<String>,
    pub mesos_role: &'a Setting<String>,
    pub mesos_user: &'a Setting<String>,
    pub failover_timeout: &'a Setting<Duration>,
    pub webui_url: &'a Setting<Option<String>>,
    pub ssl_keystore_path: &'a Setting<Option<String>>,
    pub audit: &'a AuditFlags,
    pub http: &'a HttpFlags,
    pub http_port: &'a Setting<u16>,
}

impl ServiceFlags<'_> {
    /// Whether a flag says where to store the records.
    pub fn names_store(&self) -> bool {
        self.zk.is_given() || self.zk_hosts.is_given() || self.work_dir.is_given()
    }
}
