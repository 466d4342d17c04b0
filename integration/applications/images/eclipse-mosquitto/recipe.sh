# The Mosquitto broker and its clients, arranged like the official image.
# shellcheck shell=bash
add_packages mosquitto mosquitto-clients
add_user mosquitto 1883 /mosquitto /mosquitto/{config,data,log}
configure <<'END'
{Entrypoint: ["docker-entrypoint.sh"], Cmd: ["mosquitto", "-c", "/mosquitto/config/mosquitto.conf"],
 Volumes: {"/mosquitto/data": {}, "/mosquitto/log": {}}, ExposedPorts: {"1883/tcp": {}}}
END
