//! Pulling, unpacking and storing images, with a real registry, a hostile one, and killed processes.
//!
//! The tests for each threat:
//!
//! | threat | tests |
//! |---|---|
//! | I1 paths that climb or go through links | `tar_corpus::hostile_tars_cannot_write_outside_the_target`, `directory::corrupt_or_escaping_layouts_are_rejected`, `archive::corrupt_or_escaping_archives_are_rejected` |
//! | I2 modes and owners through links | `tar_corpus::chmod_does_not_follow_symlinks` |
//! | I3 two sizes for one member | `tar_corpus` (garbled headers), `tar_limits` (random changes; names and sizes compared with GNU tar) |
//! | I4 layers unpacked side by side | `race::symlink_race_during_unpack_cannot_escape_the_store`, `crash::killed_pull_leaves_a_consistent_store`, `keep::two_processes_may_pull_and_remove_at_once` |
//! | I5 whiteouts | `tar_layers::whiteouts_hide_lower_layers_only`, `tar_limits::whiteouts_take_linear_time`, `snapshots::overlay_and_copy_snapshots_are_identical` |
//! | I6 bombs | `hostile::decompression_bombs_use_bounded_disk_space`, `bounds::decompression_bombs_use_bounded_memory`, `tar_limits::tar_depth_and_entry_counts_are_limited`, `tar_limits::sparse_maps_are_checked` |
//! | I7 content with another digest | `hostile::blobs_that_mismatch_the_manifest_are_rejected`, `hostile::digest_and_size_mismatches_in_image_metadata_are_rejected`, `resume::cached_blobs_are_verified_before_use`, `mirrors::failing_or_corrupt_mirrors_are_skipped` |
//! | I8 documents of two types | `type_confusion` |
//! | I9 indexes and manifests without end | `hostile::unbounded_indexes_and_manifests_are_rejected`, `snapshots::images_above_the_layer_limit_are_rejected` |
//! | I10 logins that leak | `login::credentials_are_not_sent_to_other_hosts`, `redirects`, `mirrors::each_server_gets_only_its_own_credentials`, `secrets::credential_helpers_run_only_from_the_operators_config`, `hostile::foreign_layer_urls_are_never_fetched` |
//! | I11 a cached image for the wrong task | `app_grants`, `secrets::cached_private_image_requires_authorization`, `basics::second_pull_is_offline_unless_forced` |
//! | I12 stalls and resumed pulls | `slow`, `resume`, `hiccup` |
//! | I13 unsigned images | `signatures`, `shared_signatures` |
//! | I14 archives that are not images | `files` |
//! | I15 garbage collection during a launch | `collect::gc_does_not_disturb_a_concurrent_launch`, `keep::layers_in_use_are_never_removed` |
//! | I16 device nodes and privileged attributes | `tar_layers::device_nodes_are_omitted`, unit test `only_safe_xattrs_are_kept` |

// All of this binary is test code, where a failed unwrap is a failed test; clippy only exempts functions marked as one.
#![allow(clippy::unwrap_used)]

mod kit;

mod app_grants;
mod archive;
mod basics;
mod bounds;
mod collect;
mod crash;
mod directory;
mod disk_full;
mod download;
mod files;
mod hiccup;
mod hostile;
mod inherit;
mod keep;
mod labels;
mod login;
mod mirrors;
mod peers;
mod push;
mod race;
mod redirects;
mod resume;
mod secrets;
mod shared_signatures;
mod signatures;
mod slow;
mod snapshots;
mod tar_corpus;
mod tar_layers;
mod tar_limits;
mod tls;
mod type_confusion;
mod verify;
