# A backup job under cron, which reads its settings from /proc/1/environ and logs to /proc/1/fd/1.
# shellcheck shell=bash

ARCHIVE=/backups/nightly.tar

# Runs the job with an empty environment, as cron would, instead of waiting for its schedule.
write_value() {
    inside backup sh -c "echo $2 >/documents/$1 && env -i /usr/local/bin/backup"
}

read_value() {
    inside backup tar -xOf "$ARCHIVE" "./$1"
}

has_logged() {
    compose logs backup | grep "$1"
}

edit() {
    replace compose.yaml nightly offsite
    ARCHIVE=/backups/offsite.tar
    compose up -d
    await "cron has run the job with the new name" has_logged 'wrote offsite.tar'
}

crash() {
    kill_container backup
}
