# Mosquitto on a loopback port, and a client that reaches it from the host network. The data is retained messages.
# shellcheck shell=bash

write_value() {
    inside hub mosquitto_pub -h 127.0.0.1 -q 1 --retain -t "home/$1" -m "$2" &&
        inside hub grep -qx "home/$1 $2" /config/events
}

read_value() {
    inside hub mosquitto_sub -h 127.0.0.1 -t "home/$1" -C 1 -W 2
}

edit() {
    echo 'log_dest file /mosquitto/log/mosquitto.log' >>config/mosquitto.conf
    compose restart mosquitto
    await "the broker logs to a file" inside mosquitto test -s /mosquitto/log/mosquitto.log
}

crash() {
    kill_container mosquitto
}
