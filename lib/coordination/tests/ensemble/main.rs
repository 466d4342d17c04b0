//! Detection, election and stores: against a real ZooKeeper ensemble, and stores also in memory and in files.
#![allow(clippy::unwrap_used)]

mod election;
mod kit;
mod mesos_masters;
mod older;
mod quorum;
mod sessions;
mod store_guard;
mod stores;
mod zookeeper_store;
