//! Tests of decisions.

mod acl_files;
mod admission;
mod grants;
mod room;
mod tokens;
