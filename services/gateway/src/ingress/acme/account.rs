//! The account at the ACME server. All gateways that share their files use one, since a key for external account binding may
//! work only once.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use instant_acme::{Account, AccountCredentials, ExternalAccountKey, NewAccount};
use locking::lock;

use super::AcmeSettings;
use super::order::OrderError;
use super::shared::SharedFiles;
use super::storage::Storage;
use super::transport::AcmeHttp;

/// The cluster's lock for creating the account. It differs from all host names.
const ACCOUNT_LOCK: &str = "@account";

/// An account at the CA to which the ACME account is bound (EAB, RFC 8555, 7.3.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ingress) struct ExternalAccount {
    pub(in crate::ingress) key_id: String,
    /// Has the HMAC key in base64url.
    pub(in crate::ingress) key_file: PathBuf,
}

impl ExternalAccount {
    pub(in crate::ingress) fn read_key(&self) -> io::Result<ExternalAccountKey> {
        let text = std::fs::read_to_string(&self.key_file)?;
        // Some CAs show the key in standard base64.
        let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
        let key = URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty());
        let key = key.ok_or_else(|| io::Error::other("expected the HMAC key in base64url"))?;
        Ok(ExternalAccountKey::new(self.key_id.clone(), &key))
    }
}

/// Provides the account's credentials, in their stored form. They are read for each attempt, since another gateway may have
/// replaced them.
pub(super) struct Credentials {
    settings: AcmeSettings,
    storage: Storage,
    shared: Option<Arc<SharedFiles>>,
    /// Those of an account that the server didn't know.
    rejected: Mutex<Vec<u8>>,
    /// Held during the creation. The cluster's lock only keeps out other gateways.
    creating: tokio::sync::Mutex<()>,
}

impl Credentials {
    pub(super) fn new(
        settings: AcmeSettings,
        storage: Storage,
        shared: Option<Arc<SharedFiles>>,
    ) -> Credentials {
        Credentials {
            settings,
            storage,
            shared,
            rejected: Mutex::default(),
            creating: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the credentials, or creates the account.
    pub(super) async fn get(&self, http: &AcmeHttp) -> Result<Vec<u8>, OrderError> {
        if let Some(stored) = self.stored()? {
            return Ok(stored);
        }
        let _creating = self.creating.try_lock().map_err(|_| OrderError::Locked)?;
        let file_lock = self.storage.try_lock_account().map_err(|error| self.settings.unwritable(&error))?;
        let _file_lock = file_lock.ok_or(OrderError::Locked)?;
        let Some(shared) = &self.shared else { return self.create_if_missing(http).await };
        if !shared.try_lock(ACCOUNT_LOCK).await {
            return Err(OrderError::Locked);
        }
        let credentials = self.create_if_missing(http).await;
        shared.unlock(ACCOUNT_LOCK).await;
        credentials
    }

    /// Makes the next attempt create an account, unless another gateway has done so by then.
    pub(super) fn reject(&self, credentials: Vec<u8>) {
        *lock(&self.rejected) = credentials;
    }

    fn stored(&self) -> Result<Option<Vec<u8>>, OrderError> {
        let stored = self.storage.account().map_err(|error| self.settings.unwritable(&error))?;
        Ok(stored.filter(|stored| *stored != *lock(&self.rejected)))
    }

    async fn create_if_missing(&self, http: &AcmeHttp) -> Result<Vec<u8>, OrderError> {
        // The previous holder of the locks may have created it.
        if let Some(stored) = self.stored()? {
            return Ok(stored);
        }
        let contact = self.settings.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = contact.as_deref().into_iter().collect();
        let new_account =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let key = self.settings.external_account.as_ref().map(ExternalAccount::read_key).transpose();
        let key = key.map_err(|error| OrderError::Server(format!("--acme_eab_key_file: {error}")))?;
        let builder = Account::builder_with_http(Box::new(http.clone()));
        let created = builder.create(&new_account, self.settings.directory.clone(), key.as_ref()).await;
        let (_, credentials) = created.map_err(OrderError::of_server)?;
        let credentials =
            serde_json::to_vec(&credentials).map_err(|error| OrderError::of_server(error.into()))?;
        let content = credentials.clone();
        let written = self.storage.on_thread(move |storage| storage.put_account(&content)).await;
        written.map_err(|error| self.settings.unwritable(&error))?;
        Ok(credentials)
    }
}

/// Opens an account. That fetches the server's directory, so it also tells an outage from the failure of one name.
pub(super) async fn open_account(credentials: &[u8], http: &AcmeHttp) -> Result<Account, OrderError> {
    let credentials: AccountCredentials =
        serde_json::from_slice(credentials).map_err(|error| OrderError::of_server(error.into()))?;
    let builder = Account::builder_with_http(Box::new(http.clone()));
    builder.from_credentials(credentials).await.map_err(OrderError::of_server)
}
