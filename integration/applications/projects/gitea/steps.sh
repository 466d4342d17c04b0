# Gitea with PostgreSQL. Values are pushed over SSH to a private repository, and read over HTTP. So they depend on the
# account and its key in the database, and on the repository and the host key in ./gitea.
# shellcheck shell=bash

CLONE=$WORK/clone

prepare() {
    echo "DB_PASSWORD=$(openssl rand -hex 16)" >.env
    ssh-keygen -q -t ed25519 -N '' -f "$WORK/key"
    git init --quiet --initial-branch=main "$CLONE"
    git -C "$CLONE" config user.name Alice
    git -C "$CLONE" config user.email alice@site.example
    git -C "$CLONE" config core.sshCommand "ssh -F none -i $WORK/key -o IdentitiesOnly=yes -o BatchMode=yes \
        -o ConnectTimeout=5 -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=$WORK/known_hosts"
}

# api PATH [FLAG of curl…]
api() {
    http --user "alice:secret-$RUN_ID" "${@:2}" "http://$HOST:3000/api/v1/$1"
}

# Each part is skipped if an earlier attempt has done it.
create_repository() {
    http "http://$HOST:3000/api/healthz" || return
    api user || inside -u git server gitea admin user create --admin --username alice --password "secret-$RUN_ID" \
        --email alice@site.example || return
    api user/keys | grep -q laptop || api user/keys --data title=laptop --data-urlencode "key@$WORK/key.pub" || return
    api user/repos --data 'name=notes&private=true'
}

write_value() {
    api repos/alice/notes || create_repository || return
    echo "$2" >"$CLONE/$1"
    git -C "$CLONE" add "$1" && git -C "$CLONE" commit --allow-empty --message "Add $1" &&
        limited git -C "$CLONE" push "ssh://git@$HOST:222/alice/notes.git" main
}

read_value() {
    api "repos/alice/notes/raw/$1"
}

page_size() {
    api settings/api | jq .max_response_items
}

edit() {
    replace compose.yaml MAX_RESPONSE_ITEMS=50 MAX_RESPONSE_ITEMS=60
    compose up -d
    await "the new limit applies" prints 60 page_size
}

crash() {
    kill_container server
}
