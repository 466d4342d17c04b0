# Prometheus, arranged like prom/prometheus.
# shellcheck shell=bash
add_packages prometheus
rm usr/bin/promtool
install -d -o 65534 -g 65534 prometheus
configure <<'END'
{User: "nobody", Entrypoint: ["prometheus"], WorkingDir: "/prometheus",
 Cmd: ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"],
 Volumes: {"/prometheus": {}}, ExposedPorts: {"9090/tcp": {}}}
END
