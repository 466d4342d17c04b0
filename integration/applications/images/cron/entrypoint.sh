#!/bin/sh
# Installs the mounted /crontab, because cron ignores a table of another owner.
set -e
cat /crontab >/etc/cron.d/jobs
# Without this marker, cron runs the @reboot jobs at every start of the container.
rm -f /run/crond.reboot
exec "$@"
