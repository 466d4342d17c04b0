# PostgreSQL, arranged like the official image.
# shellcheck shell=bash
version=$(list_dependencies postgresql | sed -n 's/^postgresql-\([0-9]*\)$/\1/p')
add_packages "postgresql-$version" "postgresql-client-$version" tzdata
add_user postgres 999 /var/lib/postgresql /var/lib/postgresql/data /run/postgresql
for program in "usr/lib/postgresql/$version/bin"/*; do
    ln -s "/$program" usr/local/bin/
done
echo "listen_addresses = '*'" >>"usr/share/postgresql/$version/postgresql.conf.sample"
configure <<'END'
{Entrypoint: ["docker-entrypoint.sh"], Cmd: ["postgres"], Env: ["PGDATA=/var/lib/postgresql/data", "LANG=C.UTF-8"],
 StopSignal: "SIGINT", Volumes: {"/var/lib/postgresql/data": {}}, ExposedPorts: {"5432/tcp": {}}}
END
