# An SFTP server with a chroot. OpenSSH refuses a host key that others can read.
# shellcheck shell=bash

CLIENT_KEY=$WORK/laptop

# Creates a key pair outside the project, and authorizes it.
authorize() {
    ssh-keygen -q -t ed25519 -N '' -f "$1"
    install -D -t keys "$1.pub"
}

prepare() {
    ssh-keygen -q -t ed25519 -N '' -f ssh_host_ed25519_key
    echo "[$HOST]:2222 $(<ssh_host_ed25519_key.pub)" >"$WORK/known_hosts"
    authorize "$CLIENT_KEY"
}

# transfer SOURCE TARGET
transfer() {
    limited scp -s -B -F none -P 2222 -i "$CLIENT_KEY" -o IdentitiesOnly=yes -o ConnectTimeout=5 \
        -o "UserKnownHostsFile=$WORK/known_hosts" "$@"
}

write_value() {
    echo "$2" >"$WORK/sent"
    transfer "$WORK/sent" "alice@$HOST:/upload/$1"
}

read_value() {
    transfer "alice@$HOST:/upload/$1" "$WORK/received" && cat "$WORK/received"
}

# All later steps log in with the added key.
edit() {
    CLIENT_KEY=$WORK/desktop
    authorize "$CLIENT_KEY"
    compose restart
}

crash() {
    kill_container sftp
}
