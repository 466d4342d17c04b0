#!/usr/bin/env bash
# Prepares /srv on the containers' host, and mounts a disk there when steps.sh asks. Run it only on a test host.
# Usage: host.sh PREFIX   The two scripts signal each other with the files PREFIX.*
set -euo pipefail
prefix=$1

# Systemd makes all mounts shared.
mount -t tmpfs --make-shared srv /srv
mkdir -p /srv/media/disk /srv/sys/{fs/cgroup,firmware}
echo 'of the host' >/srv/sys/mark
echo prepared >"$prefix.state"

until [ -e "$prefix.mount" ]; do sleep 0.3; done
mount -t tmpfs disk /srv/media/disk
touch /srv/media/disk/photo
echo mounted >"$prefix.state"
