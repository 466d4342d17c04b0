//! Heavy tests: a virtual machine, clusters of many hosts, browsers and steady load.

mod builders;
mod builds;
mod chaos;
mod daily_work;
mod docker;
mod encryption;
mod image_sharing;
mod invited_viewer;
mod live_console;
mod many_tasks;
mod mounted_files;
mod neighbours;
mod network_separation;
mod ordinary_month;
mod revocation;
mod rolling_upgrade;
mod server_image_sharing;
mod team_console;
mod team_members;
mod team_volumes;
mod three_servers;
mod vm;
mod volume_backups;
mod waiting_requests;
mod whole_system;
