#!/usr/bin/env bash
# The ten slowest tests of a run, with their seconds, and what tests say of why they were slow (SLOW lines).
# Use: slowest.sh JUNIT
set -euo pipefail
[ -e "$1" ] || exit 0
printf '\nslowest tests:\n'
# Of a test that was tried again the last try counts.
tests=$(sed -n 's/.*<testcase name="\([^"]*\)" classname="\([^"]*\)".* time="\([0-9.]*\)".*/\3 \2 \1/p' "$1" | sort -rn)
head -n 10 <<<"$tests" | awk '{printf "%7.1f s  %s %s\n", $1, $2, $3}'
grep -o 'SLOW: .*' "$1" | sort -u || true
