#!/bin/sh
# Gives /mosquitto to its user, except for read-only mounts. The broker drops root by itself.
set -e
if [ "$(id -u)" -eq 0 ]; then
    chown -R mosquitto:mosquitto /mosquitto 2>/dev/null || true
fi
exec "$@"
