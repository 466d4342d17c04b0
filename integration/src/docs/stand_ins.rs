//! Stand-ins for the public images that pages name in their commands. PostgreSQL and nginx are the real programs, in the
//! versions that this machine has.

use serde_json::json;

use crate::images::{Image, Layer, Packing, busybox};
use crate::postgres;

/// An image's name at Docker Hub, and how to build its stand-in.
pub(super) struct StandIn {
    pub(super) name: &'static str,
    pub(super) build: fn() -> Image,
}

impl StandIn {
    /// Whether the image's name is a whole word of a command, or of a file that the command writes.
    pub(super) fn is_named_in(&self, command: &str) -> bool {
        command
            .split(|c: char| !c.is_ascii_alphanumeric() && !":/._-".contains(c))
            // `--image_volume` takes IMAGE:/PATH.
            .any(|word| word.split(":/").next() == Some(self.name))
    }
}

pub(super) const STAND_INS: [StandIn; 4] = [
    StandIn { name: "postgres:17", build: postgres },
    StandIn { name: "nginx", build: nginx },
    StandIn { name: "nginx:1.27", build: nginx },
    StandIn { name: "nginx:1.28", build: nginx },
];

const NGINX_CONFIGURATION: &str =
    "user web; events {} http { server { listen 80; root /usr/share/nginx/html; } }\n";

fn postgres() -> Image {
    postgres::image()
        .config("Volumes", json!({"/var/lib/postgresql/data": {}}))
        .config("StopSignal", json!("SIGINT"))
}

fn nginx() -> Image {
    let layer = Layer::new().packed(Packing::Plain).host_programs("/usr/sbin/nginx");
    let layer = ["run", "var/lib/nginx", "var/log/nginx"].into_iter().fold(layer, Layer::dir);
    let layer = layer.file("usr/share/nginx/html/index.html", "<title>Welcome to nginx!</title>\n");
    busybox()
        .layer(layer.file("etc/nginx/nginx.conf", NGINX_CONFIGURATION))
        .config("Cmd", json!(["/usr/sbin/nginx", "-g", "daemon off;"]))
        .config("ExposedPorts", json!({"80/tcp": {}}))
        .config("StopSignal", json!("SIGQUIT"))
}
