# Helpers of the life cycle and of the projects' steps.sh. The engine defines `compose`.
# shellcheck shell=bash

TIMEOUT=$((90 * ${TEST_TIMEOUT_SCALE:-1}))

# Runs a command with a timeout.
limited() {
    timeout --foreground --kill-after=10 "$TIMEOUT" "$@" </dev/null
}

# await DESCRIPTION COMMAND…: retries a command until it succeeds. After the timeout, fails with its last output.
await() {
    local deadline=$((SECONDS + TIMEOUT))
    local output
    until output=$("${@:2}" 2>&1); do
        [ "$SECONDS" -lt "$deadline" ] || die "timed out waiting until $1; the last attempt printed: $output"
        sleep 0.5
    done
}

# prints TEXT COMMAND…: succeeds if the command's output is exactly the text.
prints() {
    local output
    output=$("${@:2}") || true
    [ "$output" = "$1" ] || { echo "'$output' instead of '$1'"; return 1; }
}

# inside SERVICE COMMAND…
inside() {
    compose exec -T "$@"
}

# http ARGUMENT…: curl, which fails on an error status.
http() {
    curl --silent --show-error --fail --max-time 5 "$@"
}

# replace FILE OLD NEW: edits a file in place. Docker's bind mount of a file would not follow the rename of `sed -i`.
replace() {
    local text
    text=$(<"$1")
    [[ $text == *"$2"* ]] || die "$1 does not contain '$2'"
    printf '%s\n' "${text//"$2"/"$3"}" >"$1"
}

# Sends SIGKILL to all processes of a service's container, without the engine's knowledge.
kill_container() {
    local namespace
    local -a pids
    namespace=$(inside "$1" readlink /proc/self/ns/mnt)
    mapfile -t pids < <(ps -e -o pid=,mntns= | awk -v wanted="${namespace//[^0-9]/}" '$2 == wanted { print $1 }')
    [ "${#pids[@]}" -gt 0 ] || die "found no process of $1 in $namespace"
    # Some may exit with the first one, before they get the signal.
    kill -KILL "${pids[@]}" 2>/dev/null || true
    await "the processes of $1 have exited" prints '' ps -o pid= -p "${pids[*]}"
}

# make_certificate NAME [FLAG of openssl req…]: writes NAME.crt and NAME.key. Without -CA, it is self-signed.
make_certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2 -subj "/CN=${1##*/}" \
        -out "$1.crt" -keyout "$1.key" "${@:2}"
}
