//! Tests of teams with a whole master and its registry.
