//! The image policy, and verification of cosign's signatures with public keys.
//!
//! The policy maps the name of an image to the keys that must have signed it. A signature needs nothing but the key to
//! be verified, so it may come from anywhere: the store, another agent, a mirror or the registry. The accepted one is
//! stored with the image and verified again by each pull, so that removing a key also affects stored images.

mod format;
pub(crate) mod fuzzing;
mod key;
mod policy;
mod rules;
#[cfg(test)]
mod tests;
mod verifier;

pub use policy::{ImagePolicy, PolicyError};

pub(crate) use format::{BUNDLE_TYPE, SIGNATURE_PREDICATE, Signature};
pub(crate) use verifier::{Refusal, SignatureVerifier, TrustedKeys};
