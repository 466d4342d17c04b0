//! Flags with which clients connect to the cluster.

use std::path::PathBuf;

use crate::tls::flags::TlsFlags;

model::flags! {
    /// How a client connects to the cluster. Credentials are read from files, because every user of a host can see a
    /// process' arguments.
    pub struct ConnectionFlags {
        tls: TlsFlags,
        /// File with your credentials: {"principal":...,"secret":...} or principal and secret on one line.
        credential: Option<PathBuf>,
        /// File with a token, instead of --credential.
        token_file: Option<PathBuf>,
    }
}
