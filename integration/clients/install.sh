#!/usr/bin/env bash
# Installs third-party clients into a folder: pymesos, marathon, chronos-python and dcoscli from PyPI, mesos-framework,
# playwright-core and oidc-provider from npm. See README.md.
# Usage: install.sh FOLDER      Does nothing if the folder is up to date.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$1"
into=$(cd "$1" && pwd)
stamp=$(cat "$here/install.sh" "$here"/python/*.txt "$here"/*/package-lock.json | sha256sum)

exec 9>"$into/lock"
flock 9
if [ "$(cat "$into/stamp" 2>/dev/null)" = "$stamp" ]; then exit 0; fi
rm -rf "$into/python" "$into/js" "$into/browser" "$into/oidc" "$into/stamp"

install_python() {
    # With several Pythons (pyenv, conda), only Debian's has the venv module that apt installed.
    local python=/usr/bin/python3
    [ -x "$python" ] && "$python" -c 'import ensurepip' 2>/dev/null || python=python3
    "$python" -m venv "$into/python"
    local pip=("$into/python/bin/pip" --disable-pip-version-check --quiet)
    "${pip[@]}" install --require-hashes --only-binary :all: -r "$here/python/requirements.txt"
    "${pip[@]}" install --no-deps --require-hashes --only-binary :all: -r "$here/python/dcos.txt"
    # Old source packages, which need the setuptools version of requirements.txt.
    PYTHONPATH=$here/python/compat "${pip[@]}" download --no-deps --no-binary :all: --no-build-isolation \
        --require-hashes -r "$here/python/sources.txt" -d "$into/python/sources"
    "${pip[@]}" install --no-deps --no-build-isolation --no-index \
        "$into"/python/sources/{pymesos,chronos-python,docopt,pager,retrying,sseclient}-*.tar.gz \
        "$into"/python/sources/prettytable-*.zip
    # http-parser without its C extension, which doesn't compile with current Python versions.
    tar -xzf "$into"/python/sources/http-parser-*.tar.gz -C "$into/python/sources"
    local site
    site=$("$into/python/bin/python" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')
    mkdir "$site/http_parser"
    cp "$into"/python/sources/http-parser-*/http_parser/*.py "$site/http_parser/"
    "$into/python/bin/python" -W ignore -c 'import chronos, marathon, pymesos'
    "$into/python/bin/python" -W ignore "$here/python/dcos_command.py" --help >/dev/null
}

# Installs the npm packages of a folder, and checks that one of them loads.
install_npm() {
    mkdir -p "$into/$1"
    cp "$here/$1/package.json" "$here/$1/package-lock.json" "$into/$1/"
    npm ci --prefix "$into/$1" --ignore-scripts --no-audit --no-fund --silent
    (cd "$into/$1" && node -e "import('$2')" >/dev/null 2>&1)
}

install_python
install_npm js mesos-framework
install_npm browser playwright-core
install_npm oidc oidc-provider
printf '%s\n' "$stamp" >"$into/stamp"
