#!/usr/bin/env bash
# Takes a database and a site through a full disk and a lack of memory, on one engine. See ../README.md.
# Usage: run.sh tepui|docker
# tools/scripts/test_applications.sh runs it in the sandbox of confine.sh, and sets WORK, BINARY, IMAGES and CLIENTS.
set -euo pipefail
: "${BENCH_MEMORY_CAP_KB:?run this script through tools/scripts/test_applications.sh}"
HERE=$(cd "$(dirname "$0")/.." && pwd)
ENGINE=$1
# shellcheck source=integration/applications/setup.sh
. "$HERE/setup.sh"

DISK=$WORK/host1
# Free megabytes on a disk that is 85% full, and on one below tepui's default minimum of 5%.
USUAL_FREE=150
LOW_FREE=30
# An engine may act some seconds after the fault, so the services are checked repeatedly.
CHECKS=6
ORDERS=0

sql() {
    inside db psql --username=postgres --quiet --no-align --tuples-only --command "$1"
}

free_megabytes() {
    df --block-size=1M --output=avail "$DISK" | tail -n 1 | tr -d ' '
}

# leave_free MEGABYTES: other data takes the rest of the disk.
leave_free() {
    rm -f "$DISK/other"
    sync --file-system "$DISK"
    fallocate --length="$(($(free_megabytes) - $1))M" "$DISK/other"
}

# fails_with TEXT COMMAND…: proves that a case has met its limit.
fails_with() {
    local output
    if output=$("${@:2}" 2>&1); then die "'${*:2}' has succeeded"; fi
    [[ $output == *"$1"* ]] || die "expected '$1', but '${*:2}' printed: $output"
}

# is_killed COMMAND…
is_killed() {
    local code=0
    "$@" || code=$?
    [ "$code" -eq 137 ] || die "'$*' has exited with $code, and not by SIGKILL"
}

database_start() {
    sql 'SELECT pg_postmaster_start_time()'
}

# PostgreSQL replaces all its workers if one is killed.
workers_start() {
    sql "SELECT backend_start FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
}

page() {
    http "http://$HOST:8081/"
}

note_database_start() {
    await "the database answers" database_start
    DATABASE_START=$(database_start)
    WORKERS_START=$(workers_start)
}

check_survival() {
    for _ in $(seq "$CHECKS"); do
        prints "$PAGE" page || die "the site is down, or has restarted"
        prints "$DATABASE_START" database_start || die "the database is down, or has restarted"
        prints "$WORKERS_START" workers_start || die "a process of the database was killed"
        sleep 1
    done

    ORDERS=$((ORDERS + 1))
    sql 'INSERT INTO orders DEFAULT VALUES'
    prints "$ORDERS" sql 'SELECT count(*) FROM orders' || die "orders are lost"
}

# rows COUNT: a query for rows of 1.6 kB, which PostgreSQL doesn't compress.
rows() {
    echo "SELECT n, repeat(md5(n::text), 50) AS body FROM generate_series(1, $1) n"
}

large_sort() {
    leave_free "$USUAL_FREE"
    fails_with 'No space left on device' sql "SELECT count(*) FROM ($(rows 300000) ORDER BY body) sorted"
}

vacuum_full() {
    rm -f "$DISK/other"
    sql "CREATE TABLE archive AS $(rows 110000)"
    leave_free "$USUAL_FREE"
    fails_with 'No space left on device' sql 'VACUUM FULL archive'
}

tight_dump() {
    # The dump has 169 MB.
    leave_free $((169 + LOW_FREE))
    inside db pg_dump --username=postgres --file=/tmp/shop.sql
    [ "$(free_megabytes)" -le $((LOW_FREE + 10)) ] || die "the dump has left $(free_megabytes) MB"
    check_survival

    inside db grep -q 'dump complete' /tmp/shop.sql
    inside db rm /tmp/shop.sql
}

steady_growth() {
    leave_free "$USUAL_FREE"
    local count=0
    while [ "$(free_megabytes)" -gt "$LOW_FREE" ]; do
        count=$((count + 1))
        sql "CREATE TABLE events_$count AS $(rows 3000)"
        sleep 0.3
    done
    check_survival

    compose restart db
    note_database_start
    sql 'DROP TABLE archive'
}

host_build() {
    # Fills the database's 128 MB of buffers, so that it is the largest process after the build.
    sql "CREATE UNLOGGED TABLE cache (n int, body text)"
    sql "INSERT INTO cache $(rows 60000)"
    # shellcheck disable=SC2016
    is_killed bash -c 'echo 0 >"$HOST_CGROUP/cgroup.procs" && exec dd if=/dev/zero of=/dev/null bs=1500M count=1'
}

large_exec() {
    replace compose.yaml 'image: postgres' $'image: postgres\n    mem_limit: 256m\n    memswap_limit: 256m'
    compose up -d
    note_database_start
    is_killed inside db dd if=/dev/zero of=/dev/null bs=400M count=1
}

large_worker() {
    fails_with 'connection to server was lost' sql "SELECT cardinality(array_agg(body)) FROM ($(rows 300000)) pages"
    await "the database has recovered" database_start
    WORKERS_START=$(workers_start)
}

begin boot
mkdir "$WORK/projects"
cp -r "$HERE/bad-day" "$WORK/projects/"
cd "$WORK/projects/bad-day"
start_network
start_registry "$IMAGES/registry"
limit_disk host1 1024
limit_memory host1 1024
start_single_host

begin up
compose up -d
await "the site answers" page
PAGE=$(page)
note_database_start
sql 'CREATE TABLE orders (id serial)'

for case in large_sort vacuum_full tight_dump steady_growth host_build large_exec large_worker; do
    begin "$case"
    "$case"
    check_survival
done

begin "done"
