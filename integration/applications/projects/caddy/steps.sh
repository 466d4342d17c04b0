# Caddy serves a site over HTTPS. Clients trust only the CA of its first start, so each read shows that /data is intact.
# shellcheck shell=bash

# get SCHEME PATH [FLAG of curl…]
get() {
    http --cacert "$WORK/root.crt" --resolve "site.example:80:$HOST" --resolve "site.example:443:$HOST" \
        "${@:3}" "$1://site.example/$2"
}

write_value() {
    if [ ! -s "$WORK/root.crt" ]; then
        inside caddy cat /data/caddy/pki/authorities/local/root.crt >"$WORK/root.crt" || return
    fi
    inside caddy sh -c "echo $2 >/srv/$1"
}

read_value() {
    get https "$1"
}

edit() {
    await "the project's page is served" prints 'edition 1' get https ''
    await "HTTP redirects to HTTPS" prints 'release 1' get http release --location

    replace conf/Caddyfile 'release 1' 'release 2'
    replace site/index.html 'edition 1' 'edition 2'
    compose up -d
    await "Caddy reloads" inside -w /etc/caddy caddy caddy reload
    await "the edited configuration applies" prints 'release 2' get https release
    await "the edited page is served" prints 'edition 2' get https ''
}

crash() {
    kill_container caddy
}
