#!/bin/sh
# Installs the binary of a tepui server. The command that `tepui token create` prints runs this in a temporary
# directory, which has the verified CA certificate as ca.pem.
# Usage: [BINDIR=DIRECTORY] sh install.sh HOST:PORT
set -eu
umask 022
server=$1

fail() {
    printf 'tepui was not installed: %s\n' "$*" >&2
    exit 1
}

if [ -n "${BINDIR:-}" ]; then
    dir=${BINDIR%/}
elif [ "$(id -u)" = 0 ] || [ -w /usr/local/bin ]; then
    dir=/usr/local/bin
else
    dir=${HOME:?set HOME or BINDIR}/.local/bin
fi
case $dir in /*) ;; *) fail "BINDIR must be an absolute path" ;; esac
{ mkdir -p "$dir" && [ -w "$dir" ]; } || fail "can't write to $dir; run this as root, or set BINDIR"
[ ! -d "$dir/tepui" ] || fail "$dir/tepui is a directory; set BINDIR"

# A busy server answers 503, which curl retries.
platform=$(uname -s)-$(uname -m)
status=$(curl -qsS --noproxy '*' --connect-to "::$server" --cacert ca.pem --connect-timeout 15 --speed-time 60 \
    --retry 100 --retry-delay 3 --retry-max-time 300 -D headers -o download -w '%{http_code}' \
    "https://tepui.internal/cluster/binary?platform=$platform") || fail "the download from $server failed"
[ "$status" = 200 ] || fail "$server has refused the download for $platform: $(cut -d '"' -f 4 download)"

# The checksum comes with the binary, since a load balancer may lead each request to a server of another version.
expected=$(tr -d '\r' <headers | while read -r name value; do
    case $name in ([Tt]epui-[Ss]ha256:) echo "$value" ;; esac
done)
actual=$(if command -v sha256sum >/dev/null; then sha256sum; else shasum -a 256; fi <download)
[ "${actual%% *}" = "$expected" ] || fail "the download from $server has the wrong checksum"

# The temporary directory may be mounted noexec. A rename also replaces a program that is running.
new=$(mktemp "$dir/.tepui.XXXXXX")
trap 'rm -f "$new"' 0
trap 'exit 1' HUP INT TERM
cp download "$new"
chmod 755 "$new"
version=$("$new" --version) ||
    fail "the servers' binary doesn't run here. It needs a glibc as new as the one it was built with; upgrade this" \
        "system, or build tepui on it"
mv -f "$new" "$dir/tepui"
echo "installed $version as $dir/tepui"
[ "$(command -v tepui)" = "$dir/tepui" ] || echo "run it by that path, or put $dir first in PATH"
