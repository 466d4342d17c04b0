#!/bin/sh
# Gives the data directory, with any file that is mounted into it, to the user rabbitmq, and drops root.
set -e
if [ "$1" = rabbitmq-server ] && [ "$(id -u)" -eq 0 ]; then
    find /var/lib/rabbitmq ! -user rabbitmq -exec chown rabbitmq {} +
    exec gosu rabbitmq "$@"
fi
exec "$@"
