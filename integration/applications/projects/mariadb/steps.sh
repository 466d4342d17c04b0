# MariaDB with a health check and a memory limit. It is unhealthy during its first import, and loses the table if killed then.
# shellcheck shell=bash

prepare() {
    DB_PASSWORD=$(openssl rand -hex 16)
    echo "DB_PASSWORD=$DB_PASSWORD" >.env
}

sql() {
    inside db mariadb --host=db --connect-timeout=5 --user=cloud --password="$DB_PASSWORD" \
        --batch --skip-column-names --execute="$1" cloud
}

write_value() {
    sql "REPLACE INTO notes VALUES ('$1', '$2')"
}

read_value() {
    sql "SELECT value FROM notes WHERE name = '$1'"
}

edit() {
    replace compose.yaml max-connections=50 max-connections=60
    compose up -d
    await "the new limit applies" prints 60 sql 'SELECT @@max_connections'
}

crash() {
    kill_container db
}
