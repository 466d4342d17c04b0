#!/bin/sh
# Gives the data directory to the user redis, and drops root.
set -e
if [ "$1" = redis-server ] && [ "$(id -u)" -eq 0 ]; then
    find . ! -user redis -exec chown redis {} +
    # The official image compiles this default in.
    exec gosu redis "$@" --protected-mode no
fi
exec "$@"
