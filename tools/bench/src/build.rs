//! Benchmark of the time from an edited source file to the service's new answer, beside buildah's build and export alone.

use std::fs;
use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::FreshHost;
use integration::network::Network;

use crate::cluster::{tepui_binary, wait_until};
use crate::figures::{Figures, Limits, millis, percentile};

const ROUNDS: usize = 5;
const MAX_RATIO: Limits = Limits { aim: 2.0, bound: 3.0 };
const PORT: u16 = 8090;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(100);
const DOCKERFILE: &str = r#"FROM scratch
COPY busybox /
COPY answer /
CMD ["/busybox", "nc", "-ll", "-p", "80", "-e", "/busybox", "cat", "/answer"]
"#;
const ALONE: &str = "buildah build --layers --format=docker --iidfile id app \
                     && buildah push $(cut -d: -f2 id) docker-archive:image.tar && rm image.tar";

fn answer(address: SocketAddr) -> Option<String> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT).ok()?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    Some(text)
}

/// The first round uploads the base layer and doesn't count.
pub fn run(figures: &mut Figures) -> Result<()> {
    let network = Network::with_hosts(2);
    let user = FreshHost::boot(network.host(0), "laptop");
    let mut host = FreshHost::boot(network.host(1), "bench");
    let address = host.network.socket(PORT);
    let tepui = format!("'{}'", tepui_binary()?.display());

    let server = host.start(&format!("{tepui} server --agent"));
    wait_until("the login", || {
        let printed = server.stdout();
        let token = printed.split_whitespace().find(|word| word.starts_with("--join=tepui-user@"));
        token.is_some_and(|token| user.try_run(&format!("{tepui} login {token}")).code == 0)
    })?;
    wait_until("the agent", || user.try_run(&format!("{tepui} run -- true")).code == 0)?;

    user.run("mkdir app && cp /bin/busybox app");
    fs::write(user.path("app/Dockerfile"), DOCKERFILE)?;
    fs::write(
        user.path("app/compose.yaml"),
        format!("services: {{web: {{build: ., ports: ['{PORT}:80']}}}}"),
    )?;
    // The host's /var/lib is an overlay already.
    user.run("mkdir -p storage /var/lib/containers && mount --bind storage /var/lib/containers");

    let (mut alone, mut whole) = (Vec::new(), Vec::new());
    for round in 0..=ROUNDS {
        fs::write(user.path("app/answer"), format!("alone {round}"))?;
        let began = Instant::now();
        let built = user.spawn(ALONE).wait();
        alone.push(began.elapsed());
        ensure!(built.code == 0, "buildah has failed: {}", built.stderr);

        let expected = format!("deployed {round}");
        fs::write(user.path("app/answer"), &expected)?;
        let began = Instant::now();
        let apply = user.spawn(&format!("{tepui} apply -f app --builder=buildah"));
        let answered = wait_until("the new answer", || answer(address).as_ref() == Some(&expected));
        whole.push(began.elapsed());
        let applied = apply.wait();
        ensure!(applied.code == 0, "apply has failed: {}", applied.stderr);
        answered?;
    }

    let [alone, whole] = [alone, whole].map(|times| percentile(&times[1..], 50));
    figures.note(
        "from an edit to the new answer",
        &format!("{}; buildah alone: {}", millis(whole), millis(alone)),
    );
    figures.at_most("edit to answer: ratio to buildah alone", whole.div_duration_f64(alone), MAX_RATIO);
    Ok(())
}
