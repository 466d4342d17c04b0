//! Requests that wait in the ingress for an instance of their app.

mod dead_app;
mod one_replica;
