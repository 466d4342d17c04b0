# PostgreSQL with its data in ./pgdata, and with TLS. It refuses a key that others can read.
# shellcheck shell=bash

prepare() {
    openssl rand -hex 16 >password.txt
    make_certificate server -addext subjectAltName=DNS:db
    chown 999:999 server.key
    chmod 600 server.key
}

sql() {
    inside -e "PGPASSWORD=$(<password.txt)" db psql --no-align --tuples-only --command "$1" \
        'host=db user=postgres sslmode=verify-full sslrootcert=/var/lib/postgresql/server.crt connect_timeout=5'
}

write_value() {
    sql "CREATE TABLE IF NOT EXISTS notes (name text PRIMARY KEY, value text);
        INSERT INTO notes VALUES ('$1', '$2') ON CONFLICT DO NOTHING"
}

read_value() {
    sql "SELECT value FROM notes WHERE name = '$1'"
}

edit() {
    replace compose.yaml max_connections=50 max_connections=60
    compose up -d
    await "the new limit applies" prints 60 sql 'SHOW max_connections'
}

crash() {
    kill_container db
}
