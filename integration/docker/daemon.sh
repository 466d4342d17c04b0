#!/usr/bin/env bash
# Runs Docker Engine with its socket and data in DIRECTORY, and the shell lines of the standard input, until that is closed.
# Run it only in the sandbox of confine.sh: it mounts over /etc, and Docker rewrites the firewall.
# Usage: daemon.sh DIRECTORY [FLAG of dockerd ...]
set -euo pipefail
: "${BENCH_MEMORY_CAP_KB:?run this script through confine.sh}"
directory=$1
shift
mkdir -p "$directory"/etc.{upper,work}
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$directory/etc.upper,workdir=$directory/etc.work" /etc
rm -rf /etc/docker /etc/resolv.conf
# Without a name server, Docker would forward queries to public ones.
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
env --ignore-environment "PATH=$PATH" dockerd --data-root="$directory/data" --host="unix://$directory/socket" "$@" &
bash -s
kill $!
