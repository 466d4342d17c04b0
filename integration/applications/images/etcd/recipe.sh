# etcd, arranged like the image of its project: it runs as root, and has no entrypoint.
# shellcheck shell=bash
add_packages etcd-server etcd-client
configure <<<'{Cmd: ["etcd"], ExposedPorts: {"2379/tcp": {}, "2380/tcp": {}}}'
