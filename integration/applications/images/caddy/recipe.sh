# Caddy, arranged like the official image. Its certificates are in /data.
# shellcheck shell=bash
add_conda_program caddy 2.11.2
mkdir -p config/caddy data/caddy etc/caddy srv
configure <<'END'
{Cmd: ["caddy", "run", "--config", "/etc/caddy/Caddyfile", "--adapter", "caddyfile"], WorkingDir: "/srv",
 Env: ["XDG_CONFIG_HOME=/config", "XDG_DATA_HOME=/data"],
 ExposedPorts: {"80/tcp": {}, "443/tcp": {}, "443/udp": {}, "2019/tcp": {}}}
END
