# The cron daemon of Debian, as in the many images that schedule backups.
# shellcheck shell=bash
add_packages cron libpam-modules
mkdir -p etc/cron.d var/spool/cron/crontabs
printf '%s required pam_permit.so\n' auth account session >etc/pam.d/cron
configure <<<'{Entrypoint: ["docker-entrypoint.sh"], Cmd: ["cron", "-f"]}'
