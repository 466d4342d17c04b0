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

pub(super) const STAND_INS: [StandIn; 5] = [
    StandIn { name: "postgres:17", build: postgres },
    StandIn { name: "nginx", build: nginx },
    StandIn { name: "nginx:1.27", build: nginx },
    StandIn { name: "nginx:1.28", build: nginx },
    StandIn { name: "miniflux/miniflux", build: miniflux },
];

const NGINX_CONFIGURATION: &str =
    "user web; events {} http { server { listen 80; root /usr/share/nginx/html; } }\n";

/// Answers every request as Miniflux answers `/healthcheck`: with `OK`, if it can log in at `DATABASE_URL`.
const MINIFLUX: &str = r#"#!/bin/sh
case $1 in
-healthcheck) exec wget -qO- http://127.0.0.1:8080/healthcheck ;;
-respond)
    while read -r line && [ ${#line} -gt 1 ]; do :; done
    if "$(ls /usr/lib/postgresql/*/bin/psql | tail -n 1)" "$DATABASE_URL" -c 'select 1' >/dev/null 2>&1; then
        printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nOK'
    else
        printf 'HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 0\r\n\r\n'
    fi ;;
*) exec nc -ll -p 8080 -e /bin/miniflux -respond ;;
esac
"#;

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
        .config("StopSignal", json!("SIGQUIT"))
}

fn miniflux() -> Image {
    let layer = Layer::new().packed(Packing::Plain).host_programs("/usr/lib/postgresql/*/bin/psql");
    busybox()
        .layer(layer.owned("bin/miniflux", 0o755, 0, MINIFLUX))
        .config("User", json!("web"))
        .config("Cmd", json!(["/bin/miniflux"]))
}
