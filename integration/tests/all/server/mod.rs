//! Clusters of `tepui server`, set up as the guide says: each host has its own network namespace and file system, and
//! gets one command with a token.

mod authentication;
mod compose_stack;
mod image_sharing;
mod joins;
mod one_server;
mod shop;
mod site;
mod three_servers;
mod traffic;
mod volumes;
