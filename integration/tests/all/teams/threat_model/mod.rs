//! The threat model of docs/security/threat-model.md, tried as a member of a team. Each refusal has its permitted variant.

mod cluster;
mod network;
mod policy;
mod workloads;

use integration::CommandOutput;

/// Requires that a command failed, and that its message has these words.
#[track_caller]
fn assert_refused(output: &CommandOutput, words: &str) {
    assert!(output.code != 0 && output.stderr.contains(words), "expected '{words}': {output:#?}");
}
