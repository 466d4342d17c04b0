#!/usr/bin/env bash
# Installs Debian 13's Docker Engine into DIRECTORY/bin, and buildx into DIRECTORY/cli-plugins. It has the containerd
# image store, which Debian 12's lacks. The packages are only unpacked, and apt's own sources don't change.
# Usage: install_current.sh DIRECTORY [PACKAGE...]      Adds these packages of Debian 13. Does nothing if Docker is there.
set -euo pipefail
mkdir -p "$1/bin"
cd "$1"
[ ! -e stamp ] || exit 0

mirror=$(apt-get indextargets --format "\$(REPO_URI)" "Origin: Debian" "Label: Debian" | sed -n 1p)
mkdir -p apt/lists/partial apt/sources
cat >apt/sources/trixie.sources <<END
Types: deb
URIs: ${mirror:-http://deb.debian.org/debian}
Suites: trixie
Components: main
Targets: Packages
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
END
apt=(apt-get -qq -o APT::Sandbox::User=root -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$PWD/apt/sources"
    -o "Dir::State::Lists=$PWD/apt/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$PWD/apt")
"${apt[@]}" update
"${apt[@]}" download docker.io docker-cli docker-buildx containerd "${@:2}"
# Debian 13's runc needs a newer libc than Debian 12 has. The host's package lists may be missing or old.
download=(apt-get download -qq -o APT::Sandbox::User=root runc)
"${download[@]}" || { apt-get update -qq && "${download[@]}"; }
for package in ./*.deb; do
    dpkg --extract "$package" engine
    rm "$package"
done
rm -r apt
ln -sfr engine/usr/{bin,sbin}/* bin/
ln -sfnr engine/usr/libexec/docker/cli-plugins cli-plugins
# Fails here, rather than in a test, if the host's libc is too old.
for program in dockerd containerd runc; do "bin/$program" --version >/dev/null; done
touch stamp
