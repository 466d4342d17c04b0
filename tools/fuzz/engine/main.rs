//! The libFuzzer program. It runs one target, named by `FUZZ_TARGET`. tools/scripts/fuzz.sh builds and starts it.

#![no_main]
#![allow(unsafe_code)]

mod counting;

use std::sync::OnceLock;

use fuzz::Target;
use libfuzzer_sys::fuzz_target;

static TARGET: OnceLock<&Target> = OnceLock::new();

fn target() -> &'static Target {
    TARGET.get_or_init(|| {
        let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
        let names: Vec<&str> = fuzz::TARGETS.iter().map(|target| target.name).collect();
        let found = fuzz::TARGETS.iter().find(|target| target.name == name);
        found.unwrap_or_else(|| panic!("FUZZ_TARGET={name:?} is none of {}", names.join(" ")))
    })
}

fuzz_target!(|data: &[u8]| target().run(data));
