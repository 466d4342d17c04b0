#!/usr/bin/env bash
# Builds the images in images/ from packages of Debian and conda-forge, directly into the storage of a docker-registry.
# Usage: build_images.sh DIRECTORY NAME…      The registry's root directory is DIRECTORY/registry.
#
# An image is the layer of images/base and one layer of its own. To save CPU time, packages are unpacked without running
# their scripts, and layers aren't compressed. A layer is rebuilt when its directory, the base or this script changes.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tools/scripts/common.sh
. "$HERE/../../tools/scripts/common.sh"
umask 022
mkdir -p "$1"
CACHE=$(realpath "$1")
shift
STORAGE=$CACHE/registry/docker/registry/v2
SCRATCH=$CACHE/scratch
ROOT=$SCRATCH/root
# Without a package cache, which container images turn off, each call of apt would parse all package lists.
APT_OPTIONS=(-o "Dir::Cache::pkgcache=$CACHE/apt.bin" -o Dir::Cache::srcpkgcache= -o APT::Sandbox::User=root)
# apt would otherwise prefer an installed version, which the mirror may no longer have.
APT_OPTIONS+=(-o Dir::State::status=/dev/null)
# The only dependencies that are followed. The others mostly serve package scripts and init systems.
RUNTIME_DEPENDENCIES='^(lib|zlib|erlang-)'
UNUSED_DEPENDENCIES='^(libllvm|libjs-|libperl|libpam-runtime)|-perl$'

# Prints the packages on which the given ones depend directly.
list_dependencies() {
    LC_ALL=C apt-cache "${APT_OPTIONS[@]}" -o APT::Cache::ShowOnlyFirstOr=true depends --important "$@" |
        sed -nE 's/^ *\|?(Pre)?Depends: ([^<].*)/\2/p'
}

# Prints the given packages and their libraries, without those of the base.
resolve_packages() {
    local found
    local previous=
    local -a names
    found=$(printf '%s\n' "$@" | sort -u)
    while [ "$found" != "$previous" ]; do
        previous=$found
        mapfile -t names <<<"$found"
        found=$({
            echo "$found"
            list_dependencies "${names[@]}" |
                awk -v used="$RUNTIME_DEPENDENCIES" -v unused="$UNUSED_DEPENDENCIES" '$0 ~ used && $0 !~ unused'
        } | sort -u)
    done
    comm -23 - "$SCRATCH/inherited" <<<"$found"
}

download_packages() {
    local -a names
    resolve_packages "$@" >"$SCRATCH/packages" || return
    mapfile -t names <"$SCRATCH/packages"
    (cd "$SCRATCH" && apt-get "${APT_OPTIONS[@]}" -qq download "${names[@]}")
}

# For recipes: unpacks packages into the layer.
add_packages() {
    local archive
    # The package lists may be missing or out of date.
    download_packages "$@" || { apt-get update -qq && download_packages "$@"; } || die "failed to download $*"
    for archive in "$SCRATCH"/*.deb; do
        dpkg-deb --fsys-tarfile "$archive" | tar -x -C "$ROOT" --keep-directory-symlink \
            --exclude=./usr/share/{doc,info,locale,man} --exclude={gconv,bitcode}
    done
}

# For recipes: add_conda_program NAME VERSION installs a program of conda-forge that needs no library but the base's.
add_conda_program() {
    micromamba create --quiet --yes --prefix "$SCRATCH/conda" --override-channels --channel conda-forge --no-deps "$1=$2" ||
        die "failed to install $1 from conda-forge, which needs micromamba"
    install "$SCRATCH/conda/bin/$1" "$ROOT/usr/local/bin/"
}

# For recipes: add_user NAME ID HOME [DIRECTORY…] adds a user and a group that own these directories.
add_user() {
    local directory
    echo "$1:*:$2:$2::$3:/bin/sh" >>"$ROOT/etc/passwd"
    echo "$1:*:$2:" >>"$ROOT/etc/group"
    for directory in "${@:3}"; do
        install -d -o "$2" -g "$2" "$ROOT$directory"
    done
}

# For recipes: reads the `config` object of an OCI image, as a jq expression.
configure() {
    jq -n "$(cat)" >"$SCRATCH/config"
}

# store_blob FILE MEDIA_TYPE: moves a file into the registry, and prints its OCI descriptor.
store_blob() {
    local hash
    hash=$(openssl dgst -sha256 -r "$1" | cut -d ' ' -f 1)
    jq -n --arg mediaType "application/vnd.oci.image.$2" --arg digest "sha256:$hash" \
        --argjson size "$(stat --format=%s "$1")" '{$mediaType, $digest, $size}'
    mkdir -p "$STORAGE/blobs/sha256/${hash:0:2}/$hash"
    mv "$1" "$STORAGE/blobs/sha256/${hash:0:2}/$hash/data"
}

# link_blob DIRECTORY DIGEST
link_blob() {
    mkdir -p "$1"
    printf %s "$2" >"$1/link"
}

# Runs a recipe in the root directory of a new layer, and stores the layer.
build_layer() {
    local name=$1
    local directory
    rm -rf "$SCRATCH"
    mkdir -p "$ROOT"/{etc,usr/local/bin}
    for directory in bin sbin lib lib64; do
        mkdir "$ROOT/usr/$directory"
        ln -s "usr/$directory" "$ROOT/$directory"
    done
    if [ "$name" = base ]; then
        touch "$SCRATCH/inherited"
    else
        cp "$CACHE/base/packages" "$SCRATCH/inherited"
        cp "$CACHE"/base/{passwd,group} "$ROOT/etc/"
    fi
    touch "$SCRATCH/packages"
    cd "$ROOT"
    # shellcheck source=/dev/null
    . "$HERE/images/$name/recipe.sh"
    cd "$CACHE"
    if [ -e "$HERE/images/$name/entrypoint.sh" ]; then
        install "$HERE/images/$name/entrypoint.sh" "$ROOT/usr/local/bin/docker-entrypoint.sh"
    fi
    tar -c --numeric-owner -f "$SCRATCH/layer" -C "$ROOT" .
    mkdir -p "$CACHE/$name"
    store_blob "$SCRATCH/layer" layer.v1.tar >"$CACHE/$name/layer.json"
    cp "$SCRATCH/packages" "$ROOT"/etc/{passwd,group} "$CACHE/$name/"
}

# Makes the layer that was just built available as library/NAME:latest.
publish_image() {
    local repository=$STORAGE/repositories/library/$1
    local layers config digest
    layers=$(jq -s . "$CACHE/base/layer.json" "$CACHE/$1/layer.json")
    jq --argjson layers "$layers" --arg architecture "$(dpkg --print-architecture)" '{
        $architecture, os: "linux", rootfs: {type: "layers", diff_ids: $layers | map(.digest)},
        config: (.Env += ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"])
    }' "$SCRATCH/config" >"$SCRATCH/image"
    config=$(store_blob "$SCRATCH/image" config.v1+json)
    jq -n --argjson config "$config" --argjson layers "$layers" \
        '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", $config, $layers}' >"$SCRATCH/manifest"
    for digest in $(jq -r '.config.digest, .layers[].digest' "$SCRATCH/manifest"); do
        link_blob "$repository/_layers/${digest/://}" "$digest"
    done
    digest=$(store_blob "$SCRATCH/manifest" manifest.v1+json | jq -r .digest)
    link_blob "$repository/_manifests/revisions/${digest/://}" "$digest"
    link_blob "$repository/_manifests/tags/latest/current" "$digest"
}

remove_image() {
    local hash
    if hash=$(jq -er '.digest | ltrimstr("sha256:")' "$CACHE/$1/layer.json" 2>/dev/null); then
        rm -rf "$STORAGE/blobs/sha256/${hash:0:2}/$hash"
    fi
    rm -rf "${CACHE:?}/$1" "$STORAGE/repositories/library/$1"
}

exec 9>"$CACHE/lock"
flock 9
trap 'rm -rf "$SCRATCH"' EXIT
for name in base "$@"; do
    [ -e "$HERE/images/$name/recipe.sh" ] || die "there is no recipe for the image $name in $HERE/images"
    inputs=("$HERE/build_images.sh" /etc/os-release "$HERE/images/$name"/*)
    [ "$name" = base ] || inputs+=("$CACHE/base/layer.json")
    key=$(cat "${inputs[@]}" | sha256sum)
    [ "$key" != "$(cat "$CACHE/$name/key" 2>/dev/null)" ] || continue
    started=$SECONDS
    remove_image "$name"
    build_layer "$name"
    [ "$name" = base ] || publish_image "$name"
    echo "$key" >"$CACHE/$name/key"
    echo "built $name in $((SECONDS - started)) s: $(jq '.size / 1e6 | ceil' "$CACHE/$name/layer.json") MB"
done
