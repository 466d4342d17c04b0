# The blackbox exporter, arranged like prom/blackbox-exporter.
# shellcheck shell=bash
add_packages prometheus-blackbox-exporter
configure <<'END'
{Entrypoint: ["prometheus-blackbox-exporter"], Cmd: ["--config.file=/etc/prometheus/blackbox.yml"],
 ExposedPorts: {"9115/tcp": {}}}
END
