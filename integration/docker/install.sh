#!/usr/bin/env bash
# Installs Debian's Docker Engine and conda-forge's Docker Compose into DIRECTORY/bin. Needs micromamba.
# The -dev package has the default seccomp profile as a file.
# The packages are only unpacked, so no service starts and the host's firewall doesn't change.
# Usage: install.sh DIRECTORY      Does nothing if they are there.
set -euo pipefail
mkdir -p "$1/bin"
cd "$1"
[ ! -e stamp ] || exit 0

micromamba create --quiet --yes --prefix "$PWD/compose" --override-channels --channel conda-forge docker-compose=2.40.1
download=(apt-get download -qq -o APT::Sandbox::User=root docker.io containerd runc tini golang-github-docker-docker-dev)
# The package lists may be missing or old.
"${download[@]}" || { apt-get update -qq && "${download[@]}"; }
for package in ./*.deb; do
    dpkg --extract "$package" engine
    rm "$package"
done
ln -sfr engine/usr/{bin,sbin}/* "$(find compose -type f -name docker-compose -print -quit)" bin/
ln -sfr engine/usr/bin/tini-static bin/docker-init
touch stamp
