# nginx as a reverse proxy in front of a WebDAV server. Its mounted configuration is edited, and it is reloaded by a signal.
# shellcheck shell=bash

write_value() {
    http --request PUT --data "$2" "http://$HOST:8081/$1"
}

read_value() {
    http "http://$HOST:8081/$1"
}

has_other_worker() {
    local worker
    worker=$(http "http://$HOST:8081/worker") && [ "$worker" != "$1" ]
}

edit() {
    local worker
    replace proxy.conf 'release 1' 'release 2'
    compose restart proxy
    await "the edited configuration applies" prints 'release 2' http "http://$HOST:8081/release"

    worker=$(http "http://$HOST:8081/worker")
    compose kill -s HUP proxy
    await "SIGHUP has replaced the worker" has_other_worker "$worker"
}

crash() {
    kill_container files
}
