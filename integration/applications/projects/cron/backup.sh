#!/bin/sh
# Archives /documents. cron clears the environment of its jobs, so the container's variables come from PID 1.
set -e
name=$(tr '\0' '\n' </proc/1/environ | sed -n 's/^BACKUP_NAME=//p')
tar -cf "/backups/${name:?}.$$" -C /documents .
mv "/backups/$name.$$" "/backups/$name.tar"
echo "wrote $name.tar"
