//! Agents of a `tepui server` cluster exchange images over TLS, with the certificates of their hosts.

use integration::images::{Image, Layer};

use crate::server::site::{Site, Size, start_first_server};

#[test]
#[ignore = "needs root"]
fn a_joined_agent_pulls_from_the_agent_of_a_server() {
    integration::needs!("docker-registry", "skopeo");
    let mut site = Site::new();
    let registry = format!("{}:5000", site.user.network.ip);
    let layout = site.user.path("layout");
    Image::of(Layer::new().file("data", "content")).write(&layout);
    let storage = site.user.path("registry");
    let config = format!(
        "{{version: 0.1, storage: {{filesystem: {{rootdirectory: {}}}}}, http: {{addr: \"{registry}\"}}}}",
        storage.display()
    );
    site.user.run(&format!("echo '{config}' >registry.yml"));
    site.user.start("docker-registry serve registry.yml");
    let push = format!(
        "skopeo copy --dest-tls-verify=false oci:{}:latest docker://{registry}/web",
        layout.display()
    );
    site.wait_for(&push, |output| output.code == 0);

    let mut server = site.host(1);
    let flag = format!("--insecure_registries={registry}");
    let printed = start_first_server(&mut server, &format!("tepui server --agent {flag}"));
    let host = site.host_with(2, &format!("{} {flag}", printed.agent));
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 2 });
    site.user.run(&format!("tepui image pull --agents={} {registry}/web", server.network.ip));
    // The registry can still resolve the tag, but no longer send the layer.
    site.user.run(&format!("rm -r {}/docker/registry/v2/repositories/web/_layers", storage.display()));
    let output = site.user.run(&format!("tepui image pull --agents={} {registry}/web", host.network.ip));
    assert!(output.contains(&format!("from agent {}", server.network.ip)), "{output}");
}
