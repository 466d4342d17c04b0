//! Tests of decisions.

mod acl_files;
mod grants;
