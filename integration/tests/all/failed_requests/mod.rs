//! Records the requests of the commands that deploy or destroy, and fails each route in turn.
//!
//! A read that fails once changes nothing. With a route that keeps failing, a command has the same result, fails, or says
//! what is unknown. The commands are in `cases.sh`.

mod proxy;

use std::path::PathBuf;
use std::{fs, thread};

use integration::cluster::binary;
use integration::images::busybox;
use integration::process::pdeathsig_command;
use integration::{CommandOutput, OrFail, Registry, TestCommand, needs};

use self::proxy::{Fault, Proxies, Route};
use crate::app_commands::Dev;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/all/failed_requests/cases.sh");

struct Case {
    name: String,
    dir: PathBuf,
    variables: [(&'static str, String); 4],
    proxies: Proxies,
}

struct Trial {
    output: CommandOutput,
    routes: Vec<Route>,
}

impl Trial {
    fn changes(&self) -> Vec<&Route> {
        self.routes.iter().filter(|route| !route.is_read).collect()
    }
}

impl Case {
    fn new(dev: &Dev, image: &str, name: &str) -> Case {
        let dir = dev.env.dir().join(name);
        fs::create_dir(&dir).or_fail(name);
        let proxies = Proxies::default();
        let variables = [
            ("TEPUI_MASTER", proxies.add(&dev.master)),
            ("TEPUI_MARATHON", proxies.add(&dev.marathon)),
            ("TEPUI_CHRONOS", proxies.add(&dev.chronos)),
            ("IMAGE", image.to_owned()),
        ];
        Case { name: name.to_owned(), dir, variables, proxies }
    }

    fn step(&self, step: &str) -> CommandOutput {
        let mut command = pdeathsig_command("bash");
        command.args([SCRIPT, &self.name, step]).envs(self.variables.clone()).env("BINARY", binary());
        TestCommand::start(command.current_dir(&self.dir), &self.dir).wait()
    }

    fn run(&self, fault: Fault) -> Trial {
        self.proxies.switch(fault);
        let output = self.step("run");
        fs::write(self.dir.join("output"), format!("{}{}", output.stdout, output.stderr))
            .or_fail("the output");
        Trial { output, routes: self.proxies.switch(Fault::None) }
    }

    /// Describes each fault that changes the result unnoticed.
    fn find_violations(&self) -> Vec<String> {
        self.step("prepare").expect(0);
        let baseline = self.run(Fault::None);
        assert_eq!(self.step("check").code, 0, "{}: {:?}", self.name, baseline.output);
        assert!(
            baseline.routes.len() > 1 && !baseline.output.stderr.contains("unknown"),
            "{:?}",
            baseline.output
        );

        let mut violations = Vec::new();
        let mut is_prepared = baseline.changes().is_empty();
        for fault in [Fault::Once].into_iter().chain(baseline.routes.iter().cloned().map(Fault::Lasting)) {
            if !is_prepared {
                self.step("prepare").expect(0);
            }
            let trial = self.run(fault.clone());
            is_prepared = trial.changes().is_empty();

            let CommandOutput { code, stdout, stderr } = &trial.output;
            let report = format!("{} with {fault:?}: exit code {code}\n{stdout}{stderr}", self.name);
            println!("{report}");
            let is_noticed = *code == 1 || stdout.contains("unknown") || stderr.contains("unknown");
            if is_noticed && matches!(fault, Fault::Lasting(_)) {
                continue;
            }
            if *code != baseline.output.code
                || trial.changes() != baseline.changes()
                || self.step("check").code != 0
            {
                violations.push(format!("{report}{:?} instead of {:?}", trial.changes(), baseline.changes()));
            }
        }
        violations
    }
}

#[test]
#[ignore = "needs root"]
fn a_failed_request_is_never_taken_for_an_answer() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("tools", &busybox());
    let dev = Dev::start();
    let script = fs::read_to_string(SCRIPT).or_fail(SCRIPT);
    let names = script.lines().filter_map(|line| Some(line.split_once(":run)")?.0.trim()));
    let cases: Vec<Case> = names.map(|name| Case::new(&dev, &image.name, name)).collect();
    assert!(!cases.is_empty());

    let violations: Vec<String> = thread::scope(|scope| {
        let threads: Vec<_> = cases.iter().map(|case| scope.spawn(move || case.find_violations())).collect();
        threads.into_iter().flat_map(|thread| thread.join().or_fail("a case")).collect()
    });
    assert!(violations.is_empty(), "{}", violations.join("\n\n"));
}
