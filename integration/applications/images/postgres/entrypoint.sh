#!/bin/sh
# Gives the data directory to the user postgres, drops root, and creates the database at the first start.
set -e
case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" -eq 0 ]; then
    chmod 700 "$PGDATA"
    find "$PGDATA" ! -user postgres -exec chown postgres {} +
    exec gosu postgres "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    password_file=$(mktemp)
    echo "${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}" >"$password_file"
    initdb --username="${POSTGRES_USER:-postgres}" --no-sync --auth-local=trust --auth-host=scram-sha-256 --pwfile="$password_file"
    rm "$password_file"
    [ -z "${POSTGRES_DB:-}" ] || echo "CREATE DATABASE \"$POSTGRES_DB\"" | postgres --single postgres
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec "$@"
