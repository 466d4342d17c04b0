#!/bin/sh
# Drops root. At the first start, a server without networking creates the database and runs the mounted SQL files.
set -e
case $1 in -*) set -- mariadbd "$@" ;; esac
[ "$1" = mariadbd ] || exec "$@"
if [ "$(id -u)" -eq 0 ]; then
    find /var/lib/mysql ! -user mysql -exec chown mysql: {} +
    exec gosu mysql "$0" "$@"
fi
if [ ! -d /var/lib/mysql/mysql ]; then
    mariadb-install-db --rpm --cross-bootstrap --skip-test-db --auth-root-authentication-method=normal
    "$@" --skip-networking &
    until mariadb --user=root --execute='DO 1' 2>/dev/null; do
        kill -0 $!
        sleep 0.2
    done
    mariadb --user=root --execute="CREATE DATABASE $MARIADB_DATABASE;
        GRANT ALL ON $MARIADB_DATABASE.* TO '$MARIADB_USER'@'%' IDENTIFIED BY '$MARIADB_PASSWORD'"
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || mariadb --user=root "$MARIADB_DATABASE" <"$script"
    done
    kill $!
    wait $!
fi
exec "$@"
