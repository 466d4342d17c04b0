# The node exporter, arranged like prom/node-exporter.
# shellcheck shell=bash
add_packages prometheus-node-exporter
configure <<<'{User: "nobody", Entrypoint: ["prometheus-node-exporter"], ExposedPorts: {"9100/tcp": {}}}'
