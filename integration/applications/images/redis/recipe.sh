# Redis, arranged like the official image.
# shellcheck shell=bash
add_packages redis-server redis-tools
add_user redis 999 /data
ln -s redis-server usr/bin/redis-sentinel
configure <<'END'
{Entrypoint: ["docker-entrypoint.sh"], Cmd: ["redis-server"], WorkingDir: "/data",
 Volumes: {"/data": {}}, ExposedPorts: {"6379/tcp": {}}}
END
