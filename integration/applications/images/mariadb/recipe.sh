# MariaDB, arranged like the official image.
# shellcheck shell=bash
add_packages mariadb-server-core mariadb-client-core
add_user mysql 999 /var/lib/mysql /run/mysqld
mkdir -p etc/mysql/conf.d docker-entrypoint-initdb.d
cat >etc/mysql/my.cnf <<'END'
[client-server]
socket = /run/mysqld/mysqld.sock
[mariadbd]
datadir = /var/lib/mysql
skip-name-resolve
!includedir /etc/mysql/conf.d/
END
configure <<'END'
{Entrypoint: ["docker-entrypoint.sh"], Cmd: ["mariadbd"], Volumes: {"/var/lib/mysql": {}}, ExposedPorts: {"3306/tcp": {}}}
END
