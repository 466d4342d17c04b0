//! Tests of decisions.

mod acl_files;
mod admission;
mod grants;
mod tokens;
