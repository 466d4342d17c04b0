#!/bin/sh
# An example for --acme_dns_hook: publishes the TXT record with a dynamic update (RFC 2136), as BIND, Knot and PowerDNS
# accept it. Needs nsupdate and dig (Debian: bind9-dnsutils).
#
#   install -m 755 dns-hook-nsupdate.sh /etc/tepui/dns-hook
#
# tepui calls it as `dns-hook present|cleanup _acme-challenge.shop.example. VALUE`, and kills it after five minutes.
set -eu

# The primary name server, and a file with a TSIG key that may update TXT records. Only root should be able to read it.
primary=ns1.shop.example
key_file=/etc/tepui/dns-hook.key
# All name servers that the CA may ask.
name_servers="ns1.shop.example ns2.shop.example"

action=$1
name=$2
value=$3

update() {
    printf 'server %s\nupdate %s %s 60 TXT "%s"\nsend\n' "$primary" "$1" "$name" "$value" | nsupdate -k "$key_file"
}

# Fails if a name server doesn't have the record within two minutes.
await_record() {
    deadline=$(($(date +%s) + 120))
    for server in $name_servers; do
        until dig +short +norecurse "@$server" "$name" TXT | grep -qF -e "$value"; do
            if [ "$(date +%s)" -ge "$deadline" ]; then
                echo "$server doesn't have the TXT record $name" >&2
                exit 1
            fi
            sleep 2
        done
    done
}

case $action in
present)
    update add
    await_record
    ;;
cleanup)
    update delete
    ;;
*)
    echo "expected present or cleanup, not $action" >&2
    exit 2
    ;;
esac
