//! Tests of the package that a release publishes. `make test-packages` runs them, and names it in `TEST_PACKAGE`.

mod docker;
mod encryption;
mod pressure;
mod readme;
mod stock_host;
mod units;

use std::path::PathBuf;
use std::process::Command;

use integration::OrFail;
use integration::process::check_output;

fn package() -> PathBuf {
    std::env::var_os("TEST_PACKAGE").or_fail("TEST_PACKAGE, which `make test-packages` sets").into()
}

#[test]
#[ignore = "needs lintian"]
fn the_package_passes_lintian() {
    testkit::require_programs(&["lintian"]);
    // The spelling check of a binary's strings takes half of the time, and reports neither errors nor warnings.
    let flags = ["--fail-on", "error,warning", "--dont-check-part", "binaries/spelling"];
    assert_eq!(check_output(Command::new("lintian").args(flags).arg(package())), "");
}
