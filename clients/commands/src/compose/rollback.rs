//! `tepui compose rollback`: the same as `tepui rollback`.

pub(super) use crate::stack::rollback::{FLAGS, describe_verb as describe, execute as run};
