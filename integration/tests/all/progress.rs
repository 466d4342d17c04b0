//! The progress that `tepui image pull` shows: one line for each layer, or progress bars on a terminal.

use std::path::Path;

use integration::images::{Image, Layer, busybox};
use integration::process::pdeathsig_command;
use integration::{Proxy, Registry, TestCommand, eventually, needs};

/// An image store, and a registry behind a proxy.
struct Setup {
    env: integration::test_env::TestEnv,
    registry: Registry,
    proxy: Proxy,
}

impl Setup {
    fn new() -> Setup {
        let registry = Registry::start();
        let proxy = Proxy::to(registry.address());
        Setup { env: integration::test_env::TestEnv::new(), registry, proxy }
    }

    /// Pushes an image. Returns its name with the proxy's address, and the short ids of its layers.
    fn push(&self, name: &str, image: &Image) -> (String, Vec<String>) {
        let pushed = self.registry.push(name, image);
        let name =
            pushed.name.replace(&self.registry.address().to_string(), &self.proxy.address().to_string());
        let short = |digest: &String| digest.trim_start_matches("sha256:").chars().take(12).collect();
        (name, pushed.layers.iter().map(short).collect())
    }

    fn pull(&self, terminal_command: &[&str], name: &str, more: &[&str]) -> TestCommand {
        let store = format!("--store={}", self.env.dir().join("store").display());
        let arguments = ["image", "pull", &store].into_iter().chain(more.iter().copied()).chain([name]);
        let binary = integration::cluster::binary();
        let mut command = match terminal_command.split_first() {
            None => pdeathsig_command(binary),
            Some((program, options)) => {
                // `script` takes the command as one string for a shell.
                let proxy: Vec<String> = std::iter::once(binary.display().to_string())
                    .chain(arguments.clone().map(str::to_owned))
                    .collect();
                let mut command = pdeathsig_command(Path::new(program));
                command.args(options).arg(proxy.join(" ")).arg("/dev/null");
                return TestCommand::start(&mut command, self.env.dir());
            }
        };
        TestCommand::start(command.args(arguments), self.env.dir())
    }
}

/// Bytes that can't be compressed.
pub fn random_bytes() -> Vec<u8> {
    (0..3_000_000_u64).map(|n| (n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as u8).collect()
}

fn two_layers() -> Image {
    busybox().layer(Layer::new().file("noise", random_bytes()))
}

#[test]
#[ignore = "needs root"]
fn progress_prints_one_line_per_layer() {
    needs!("docker-registry", "skopeo");
    let setup = Setup::new();
    let (name, layers) = setup.push("image", &two_layers());
    // The connection is cut in the second layer: the command reports that, resumes, and shows the size of each layer.
    setup.proxy.cut_after(900_000);
    let result = setup.pull(&[], &name, &[]).wait().expect(0);
    let lines: Vec<&str> = result.stderr.lines().collect();
    for layer in &layers {
        let done: Vec<&&str> =
            lines.iter().filter(|proxy| proxy.starts_with(&format!("layer {layer}: done, "))).collect();
        assert!(done.len() == 1 && done[0].ends_with('B'), "{}", result.stderr);
    }
    assert!(result.stderr.contains(": interrupted, resuming in "), "{}", result.stderr);
    assert!(lines.iter().all(|proxy| proxy.starts_with("layer ")), "{}", result.stderr);
    // Only the digest goes to standard output.
    assert!(result.stdout.starts_with("sha256:") && result.stdout.lines().count() == 1, "{}", result.stdout);
    let again = setup.pull(&[], &name, &[]).wait().expect(0);
    let there: Vec<String> = layers.iter().map(|layer| format!("layer {layer}: already exists")).collect();
    assert_eq!(
        (again.stderr.lines().collect::<Vec<_>>(), &again.stdout),
        (there.iter().map(String::as_str).collect(), &result.stdout)
    );
    // With `--json` there is no progress, only the result.
    let (other, _) = setup.push("other", &busybox().layer(Layer::new().file("x", "y")));
    let json = setup.pull(&[], &other, &["--json"]).wait().expect(0);
    assert_eq!(json.stderr, "");
    assert!(json.stdout.starts_with('{'), "{}", json.stdout);
}

#[test]
#[ignore = "needs root"]
fn progress_bars_are_drawn_on_a_terminal() {
    needs!("docker-registry", "skopeo", "script");
    let setup = Setup::new();
    let (name, layers) = setup.push("image", &two_layers());
    setup.proxy.slow_down(800_000);
    // `script` provides a terminal, wherever the test runs.
    let run = setup.pull(&["script", "--quiet", "--return", "--flush", "--command"], &name, &[]);
    let bars = |shown: &str, layer: &str| {
        shown
            .match_indices(&format!("{layer} ["))
            .filter_map(|(at, _)| shown[at..].split('\r').next().map(str::to_owned))
            .collect::<Vec<_>>()
    };
    let partly = eventually("a bar that is partly done", || {
        let shown = run.stdout();
        let last = layers.last()?;
        // `123456789abc [█████----] 1.20 MiB/2.86 MiB`
        let part = |bar: &String| bar.contains('/') && !bar.contains("done") && bar.contains("iB");
        bars(&shown, last).into_iter().find(part)
    });
    assert!(!partly.contains("already exists"), "{partly:?}");
    setup.proxy.slow_down(0);
    let result = run.wait().expect(0);
    for layer in &layers {
        assert!(bars(&result.stdout, layer).iter().any(|bar| bar.contains("done")), "{:?}", result.stdout);
    }
    assert!(
        result.stdout.trim_end().lines().last().is_some_and(|proxy| proxy.contains("sha256:")),
        "{:?}",
        result.stdout
    );
}
