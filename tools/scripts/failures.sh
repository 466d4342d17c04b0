#!/usr/bin/env bash
# Prints the first lines of the message of each failed try of a test. In the full output they stand between long logs.
# Usage: failures.sh JUNIT
set -euo pipefail
# shellcheck source=tools/scripts/common.sh
. "$(dirname "$0")/common.sh"
[ -e "$1" ] || exit 0
awk '
    /<testcase name=/ { split($0, quoted, "\""); name = quoted[2] }
    /<(failure|rerunFailure|flakyFailure) / {
        printf "\n%s: %s\n", /<flakyFailure / ? "passed at a later try" : "failed", name
        left = 14
        sub(/^[^>]*>/, "")
    }
    /^stack backtrace:|<system-out>/ { left = 0 }
    left > 0 {
        left = sub(/<\/(failure|rerunFailure|flakyFailure)>.*/, "") ? 0 : left - 1
        print "  " $0
    }
' "$1" | unescape_xml | cut -c 1-500
