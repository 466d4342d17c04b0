#!/usr/bin/env bash
# Installs cosign 2 and 3 from conda-forge, as FOLDER/VERSION/bin/cosign. Needs micromamba.
# Usage: install.sh FOLDER      Does nothing for versions that are there.
set -euo pipefail
mkdir -p "$1"
into=$(cd "$1" && pwd)
for version in 2.6.0 3.0.4; do
    [ -x "$into/$version/bin/cosign" ] ||
        micromamba create --quiet --yes --prefix "$into/$version" --override-channels --channel conda-forge "cosign=$version"
done
