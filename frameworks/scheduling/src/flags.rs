//! Flags that are the same for all schedulers. [`ServiceConfig`](crate::ServiceConfig) reads them, and some more whose
//! help or default differs.

use model::flags::FlagType::{Duration, Path, Text};
use model::flags::{Flag, option};
use model::shared_flags::zk_session_timeout;

pub const ZK_SESSION_TIMEOUT: Flag = zk_session_timeout(
    "ZooKeeper session timeout. Another process takes over if the leader loses contact for this long. A number alone is \
     in milliseconds.",
);

pub const HOSTNAME: Flag = option(
    "hostname",
    Text,
    "Host name to advertise to clients, other processes and the master. Default: the address.",
);

pub const FAILOVER_TIMEOUT: Flag = Flag::new(
    "failover_timeout",
    Duration,
    Some("1weeks"),
    "How long tasks run on while no process leads. A number alone is in seconds.",
);

pub const JWT_SECRET_KEY: Flag = option(
    "jwt_secret_key",
    Path,
    "Accept the cluster's tokens as logins: the file with their key, as the master has it.",
);

pub const SSL_KEYSTORE_PATH: Flag =
    option("ssl_keystore_path", Text, "Refused: give --ssl_cert_file and --ssl_key_file.");

pub const WEBUI_URL: Flag = option(
    "webui_url",
    Text,
    "URL of this framework's page, as the master shows it. Default: that of the API.",
);
