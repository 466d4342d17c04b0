//! Tests with real containers: the probe's keeper, busybox, the kernel. They need root; without it they print a message
//! and pass.
//!
//! The table lists threats to a container's host, and the tests (here and beside the code) that cover each. K19,
//! restoring a container from an untrusted checkpoint, doesn't apply here. A test checks this table.
//!
//! | threat | what | tests |
//! |---|---|---|
//! | K1 | the image's /dev, /proc or /sys is a link to the host | `k01_mount_points_that_are_links_never_reach_the_host`, `k01_links_are_refused_in_a_user_namespace_as_well` |
//! | K2 | our programs are overwritten through /proc/self/exe | `k02_runtime_binaries_cannot_be_overwritten_from_inside` |
//! | K3 | leaked descriptors, and the working directory through them | `k03_caller_and_keeper_descriptors_are_not_inherited`, `k03_exec_inherits_no_descriptors` |
//! | K4 | a process is entered before it is contained | `k04_starting_processes_cannot_be_entered_by_neighbours`, `k04_starting_exec_processes_cannot_be_entered` |
//! | K5 | a mount's target is exchanged for a link | `k05_links_of_an_image_cannot_redirect_the_sandbox`, `k05_swapped_mount_points_cannot_escape_the_rootfs`, `k05_neighbours_cannot_redirect_mounts`, `k05_a_shared_sandbox_cannot_redirect_output`, `k05_swapped_volume_paths_cannot_escape_the_rootfs`, `k05_a_parent_cannot_redirect_what_its_children_share` |
//! | K6 | the mask's source /dev/null is replaced | `k06_fake_dev_null_is_never_used`, `k06_neighbours_cannot_unmask_paths` |
//! | K7 | masked and read-only paths | `k07_sensitive_paths_are_masked_or_read_only`, `k07_masks_cannot_be_removed_in_a_user_namespace` |
//! | K8 | /dev/console | `k08_host_console_and_terminals_are_inaccessible` |
//! | K9 | writes to /proc are redirected | `k09_an_image_cannot_replace_proc` |
//! | K10 | files and directories are created on the host | `k10_symlinked_dns_files_resolve_inside_the_rootfs`, `k10_image_cannot_create_files_on_the_host` |
//! | K11 | capabilities that are inherited | `k11_privileges_are_bounded_for_root_and_others`, `k11_exec_has_the_containers_restrictions`, `k11_a_failure_to_set_no_new_privileges_fails_the_start` |
//! | K12 | cgroups are written from inside | `k12_cgroups_cannot_be_changed_from_inside` |
//! | K13 | kernel settings are injected | `k13_no_setting_of_the_kernel_can_be_changed` |
//! | K14 | the system call filter is bypassed | `k14_denied_native_syscalls_fail`, `k14_the_filter_covers_32_bit_calls`, `k14_x32_calls_are_denied`, `k14_only_usual_socket_families_can_be_opened`, `k14_namespaces_cannot_be_made` |
//! | K15 | metadata of the image is trusted | `k15_plans_have_no_labels_annotations_or_hooks` |
//! | K16 | users and groups | `k16_malformed_users_are_refused`, `k16_hostile_user_databases_are_refused`, `k16_hostile_user_databases_fail_the_launch`, `k16_exec_ignores_later_changes_to_the_user_database` |
//! | K17 | names that are paths | `k17_ids_that_could_leave_the_directory_are_refused` |
//! | K18 | devices | `k18_only_default_devices_are_allowed`, `k18_devices_stay_denied_without_a_keeper_and_in_nested_cgroups` |
//! | K20 | the keeper's socket is reached from a container | `k20_the_socket_is_private_to_root`, `k20_sockets_refuse_containers_on_the_hosts_network` |
//! | K21 | directories that others can enter | `k21_directories_are_inaccessible_to_other_users`, `k21_setuid_files_of_a_task_are_unreachable`, `k21_setuid_files_of_a_user_namespace_are_unreachable`, `k21_users_without_an_image_can_access_only_their_sandbox` |
//! | K22 | sessions that leak | `k22_short_connections_leak_nothing`, `k22_sessions_leak_nothing`, `k22_checks_with_remaining_processes_leak_nothing` |
//! | K23 | output files are exchanged | `k23_output_files_that_are_links_are_refused`, `k23_swapped_output_files_are_not_followed` |
//! | K24 | programs of the image run on the host | `k24_no_image_code_runs_on_the_host`, `k24_hostile_copy_streams_are_refused` |
//! | K25 | one container exhausts the host (except for inodes and dentries of a shared disk, which cgroups can't limit) | `k25_a_fork_bomb_is_killed`, `k25_neighbours_of_a_fork_bomb_keep_running` |
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a failed test shows its line")]

mod builders;
mod canary;
mod checks;
mod conventions;
mod endings;
mod filesystems;
mod hooks;
mod hostile_images;
mod isolation;
mod kept_roots;
mod kills;
mod limits;
mod loop_disk;
mod namespaces;
mod neighbours;
mod networks;
mod output;
mod recovery;
mod sandboxes;
mod sessions;
mod sharing;
mod starting;
mod threats;
mod volumes;
mod world;
