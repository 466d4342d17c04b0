//! Heavy tests: virtual machines, clusters of many hosts, browsers and steady load. `make test-system` runs them one at
//! a time, since each needs all processors.

mod chaos;
mod compose_stack;
mod image_sharing;
mod many_tasks;
mod revocation;
mod rolling_upgrade;
mod server_image_sharing;
mod team_console;
mod team_members;
mod team_volumes;
mod three_servers;
mod vm;
mod whole_system;
