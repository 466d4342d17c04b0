//! Verifies the signatures of one image, and explains a refusal.

use std::fmt::Write as _;

use super::format::Signature;
use super::key::PublicKey;
use crate::digest::Digest;

/// The keys of a rule at the time of a pull.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct TrustedKeys {
    /// Their files as the policy names them, for messages.
    pub(super) files: String,
    pub(super) keys: Vec<PublicKey>,
    /// Why one of the files gave no key.
    pub(super) problem: Option<String>,
}

/// Why the policy doesn't allow an image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the image policy has no rule for it, and rejects images by default")]
    Unlisted,
    #[error("the image policy rejects images of {prefix}")]
    Rejected { prefix: String },
    #[error("the image policy requires a signature, and local images have none; push it to a registry")]
    Local,
    #[error("{digest} has no signature by {files}{detail}")]
    Unsigned {
        digest: Digest,
        files: String,
        /// Empty, or beginning with a semicolon.
        detail: String,
    },
}

/// Tests the candidates for an image's signature one by one.
pub(crate) struct SignatureVerifier {
    trusted: TrustedKeys,
    /// The digest that the name refers to and, if that is an index, the digest of the chosen manifest.
    digests: Vec<Digest>,
    /// Signatures of this image that none of the keys has made.
    foreign: Vec<Signature>,
    /// The first failure to read a place where signatures may be.
    problem: Option<String>,
}

impl SignatureVerifier {
    pub(crate) fn new(trusted: &TrustedKeys, top: &Digest, manifest: &Digest) -> SignatureVerifier {
        let mut digests = vec![top.clone(), manifest.clone()];
        digests.dedup();
        SignatureVerifier { trusted: trusted.clone(), digests, foreign: Vec::new(), problem: None }
    }

    /// The digests whose signatures count.
    pub(crate) fn digests(&self) -> &[Digest] {
        &self.digests
    }

    /// Whether this is a signature of the image by a trusted key.
    pub(crate) fn accepts(&mut self, signature: &Signature) -> bool {
        if !signature.is_about(&self.digests) || self.foreign.contains(signature) {
            return false;
        }
        let is_trusted = signature.is_by(&self.trusted.keys);
        if !is_trusted {
            self.foreign.push(signature.clone());
        }
        is_trusted
    }

    /// Records why a signature may have been missed.
    pub(crate) fn note_problem(&mut self, problem: String) {
        self.problem.get_or_insert(problem);
    }

    /// The refusal after no candidate was accepted.
    pub(crate) fn refusal(mut self) -> Refusal {
        let mut detail = match self.foreign.len() {
            0 => String::new(),
            1 => "; it has 1 by another key".to_owned(),
            count => format!("; it has {count} by other keys"),
        };
        for problem in self.trusted.problem.iter().chain(&self.problem) {
            let _ = write!(detail, "; {problem}");
        }
        Refusal::Unsigned { digest: self.digests.swap_remove(0), files: self.trusted.files, detail }
    }
}
