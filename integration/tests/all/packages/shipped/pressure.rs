//! An installed server in a virtual machine whose memory really runs out. `vm/pressure.sh` has the steps.

use integration::machine::{Scenario, run};
use integration::needs;

#[test]
#[ignore = "needs root, Debian, x86-64"]
fn an_installed_server_survives_a_leaking_pool_of_workers() {
    needs!("qemu-system-x86_64", "mmdebstrap", "umoci");
    let results = run(&Scenario { name: "pressure", programs: &[], runtime_tests: &[] });
    let value = |name: &str| results.value(&format!("pressure::{name}"));

    assert_eq!([value("installed"), value("deployed")], ["0", "0"]);
    for round in ["round_1", "round_2", "round_3"] {
        assert_eq!(value(round), "0 open", "{round}: workers are killed and replaced, and the site answers");
    }
    assert_eq!(value("pool_starts"), "1", "the container outlives its workers");
    assert_eq!(value("database_score"), "-800");
    assert_eq!(value("server_after"), value("server_before"));
    assert_eq!(value("database_after"), value("database_before"));
    assert!(!value("victims").contains("tepui"), "the kernel chose {}", value("victims"));
    assert_eq!(value("named"), "0", "status names the pool");
}
