#!/usr/bin/env bash
# Runs real applications from Compose files, on tepui and on Docker. See integration/applications/README.md.
# Usage: test_applications.sh [NAME]…     if none is named, all of them and the longest system tests
#   ENGINE=tepui|docker   uses only this engine
#   BINARY=path           tests this tepui instead of building one
set -euo pipefail
[ -z "${BINARY:-}" ] || BINARY=$(realpath -e "$BINARY")
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

projects=integration/applications/projects
all=("$projects"/*)
all=("${all[@]##*/}" bad-day)
named=$#
[ $# -gt 0 ] || set -- "${all[@]}"
compose_files=()
for name; do
    [[ " ${all[*]} " == *" $name "* ]] || die "unknown application $name; choose from: ${all[*]}"
    if [ "$name" = bad-day ]; then
        compose_files+=(integration/applications/bad-day/compose.yaml)
    else
        compose_files+=("$projects/$name/compose.yaml")
    fi
done
case ${ENGINE:-} in
'') engines=(docker tepui) ;;
docker | tepui) engines=("$ENGINE") ;;
*) die "unknown engine $ENGINE; choose docker or tepui" ;;
esac
require_containers

target=$(realpath -m "$(target_dir)")
export CLIENTS=$target/clients
export IMAGES=$target/applications
if [ "${ENGINE:-}" != docker ] && [ -z "${BINARY:-}" ]; then
    step "building"
    tools/scripts/deps.sh build
    cargo build --locked --bin tepui
fi
export BINARY=${BINARY:-$target/debug/tepui}

tools/scripts/deps.sh applications
if [ "${ENGINE:-}" != tepui ]; then
    integration/docker/install.sh "$CLIENTS/docker" || die "failed to install Docker, which needs micromamba; ENGINE=tepui runs without it"
fi

step "images"
mapfile -t images < <(sed -n 's/^ *image: //p' "${compose_files[@]}" | sort -u)
integration/applications/build_images.sh "$IMAGES" "${images[@]}"

failed=()
for name; do
    script=(integration/applications/life_cycle.sh "$name")
    [ "$name" != bad-day ] || script=(integration/applications/bad-day/run.sh)
    for engine in "${engines[@]}"; do
        step "$name on $engine"
        work=$(mktemp -d --tmpdir tepui-application-XXXXXX)
        chmod 755 "$work"
        if WORK=$work bash tools/bench/src/peers/confine.sh "${script[@]}" "$engine" </dev/null >"$work/steps.log" 2>&1; then
            [ -n "${TEPUI_KEEP:-}" ] || rm -rf "$work"
        else
            cat "$work/steps.log"
            failed+=("$name on $engine, in the step '$(cat "$work/step" 2>/dev/null || echo sandbox)'")
            # The hosts' disks hold unpacked images.
            [ -n "${TEPUI_KEEP:-}" ] || rm -rf "$work"/host?/ "$work"/host?.disk
        fi
        [ ! -d "$work" ] || echo "the logs are in $work"
    done
done
if [ "$named" -eq 0 ] && [ -z "${ENGINE:-}" ]; then
    step "the longest system tests"
    TEPUI_BIN=$BINARY ONLY=$LONG_TESTS tools/scripts/test.sh system || failed+=("the longest system tests")
fi
seconds_per_step
if [ "${#failed[@]}" -gt 0 ]; then
    printf 'failed: %s\n' "${failed[@]}" >&2
    exit 1
fi
echo "passed on ${engines[*]}: $*"
