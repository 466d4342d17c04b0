//! Requests that wait in the ingress for an instance of their app.

mod dead_app;
mod dead_host;
mod dead_server;
mod guest_book;
mod one_replica;
