//! Tests with a client in another network namespace.
