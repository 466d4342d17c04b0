#!/usr/bin/env bash
# Says which tests of the last run could not run here, and why; they print SKIPPED lines.
# Use: skipped.sh JUNIT
set -euo pipefail
# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"
[ -e "$1" ] || exit 0
lines=$(grep -o 'SKIPPED: .*' "$1" | unescape_xml | sort -u || true)
if [ -z "$lines" ]; then
    echo "no test was skipped"
else
    printf '%s\n%s tests were skipped on this host\n' "$lines" "$(printf '%s\n' "$lines" | wc -l)"
fi
