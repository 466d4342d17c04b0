//! An image of Debian's PostgreSQL that starts like the official one: as root, which prepares the data directory and then
//! drops its privileges.

use std::process::Command;

use serde_json::json;

use crate::OrFail;
use crate::images::{Image, Layer, Packing, busybox};
use crate::process::check_output;

const ENTRYPOINT: &str = r#"#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
    [ -z "$POSTGRES_PASSWORD_FILE" ] || export POSTGRES_PASSWORD="$(cat "$POSTGRES_PASSWORD_FILE")"
    mkdir -p "$PGDATA" /var/run/postgresql $POSTGRES_INITDB_WALDIR
    chown -R postgres:postgres "$PGDATA" /var/run/postgresql $POSTGRES_INITDB_WALDIR
    chmod 700 "$PGDATA"
    exec /usr/bin/setpriv --reuid=postgres --regid=postgres --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --no-sync --auth=trust --no-locale ${POSTGRES_INITDB_WALDIR:+--waldir=$POSTGRES_INITDB_WALDIR}
    method=trust
    if [ -n "$POSTGRES_PASSWORD" ]; then
        echo "alter user postgres password '$POSTGRES_PASSWORD'" | postgres --single -F >/dev/null
        method=scram-sha-256
    fi
    echo "host all all all $method" >>"$PGDATA/pg_hba.conf"
fi
exec "$@" -c 'listen_addresses=*' -c shared_buffers=8MB -c fsync=off -c jit=off
"#;

/// The image, from the files of this machine. Its data is in /var/lib/postgresql/data, and it has `psql` and
/// `pg_isready`. Other hosts need a password only if `POSTGRES_PASSWORD` or `POSTGRES_PASSWORD_FILE` is set.
/// `POSTGRES_INITDB_WALDIR` gives the write-ahead log a directory of its own.
#[track_caller]
pub fn image() -> Image {
    let output = |script: &str| check_output(Command::new("sh").args(["-ec", script]));
    let home = output("ls -d /usr/lib/postgresql/*/bin/initdb | tail -n 1");
    let home = home.trim().strip_suffix("/bin/initdb").or_fail("the Debian package postgresql");
    let programs = format!(
        "{home}/bin/postgres {home}/bin/initdb {home}/bin/psql {home}/bin/pg_isready {home}/lib/plpgsql.so \
         {home}/lib/dict_snowball.so /usr/bin/setpriv"
    );
    let share = home.replace("/lib/", "/share/");
    let data = output(&format!(
        "find {share} -type f ! -path '*/man/*' ! -path '*/extension/*'; ls {share}/extension/plpgsql*"
    ));
    let layer = Layer::new()
        .packed(Packing::Plain)
        .dir("usr/share/zoneinfo")
        .dir("var/lib/postgresql/data")
        .host_programs(&programs)
        .host_files(&data)
        .file("etc/passwd", "root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n")
        .file("etc/group", "root:x:0:\npostgres:x:999:\n")
        .owned("entrypoint.sh", 0o755, 0, ENTRYPOINT);
    busybox()
        .layer(layer)
        .config("Env", json!([format!("PATH={home}/bin:/bin"), "PGDATA=/var/lib/postgresql/data"]))
        .config("Entrypoint", json!(["/entrypoint.sh"]))
        .config("Cmd", json!(["postgres"]))
}
