#!/bin/sh
# Adds the variables GITEA__SECTION__KEY to app.ini, gives /data to the user git, and drops root.
set -e
settings=$GITEA_CUSTOM/conf/app.ini
mkdir -p "${settings%/*}" /data/git
[ -e "$settings" ] || printf '%s\n' '[server]' 'START_SSH_SERVER = true' '[repository]' 'ROOT = /data/git/repositories' >"$settings"
# The last value of a key counts.
env | sed -n 's/^GITEA__\([a-z]*\)__\([A-Z_]*\)=/[\1]\n\2 = /p' >>"$settings"
chown -R "$USER_UID:$USER_GID" /data/git /data/gitea
exec gosu git "$@"
