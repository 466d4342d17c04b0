# dnsmasq as the name server and filter of a LAN, on port 53. A value is a name in a hosts file that the container writes.
# shellcheck shell=bash

# The cluster's DNS server would have port 53.
export CLUSTER_DNS_PORT=8053

query() {
    dig +short +time=2 +tries=1 "@$HOST" "$@"
}

address_of_key() {
    local sum
    sum=$(cksum <<<"$1" | cut -d ' ' -f 1)
    echo "10.1.$((sum / 256 % 256)).$((sum % 256))"
}

# After `compose kill -s HUP`, Docker 20.10 would not restart the container when it crashes.
write_value() {
    inside dnsmasq sh -c "echo $(address_of_key "$1") $2 >>/etc/dnsmasq.d/hosts && killall -HUP dnsmasq"
}

# Looks the name up over UDP, and confirms it over TCP.
read_value() {
    local address name
    address=$(address_of_key "$1")
    name=$(query -x "$address") && prints "$address" query +tcp "$name" && echo "${name%.}"
}

edit() {
    await "the filter applies" prints 192.0.2.1 query banner.ads.example
    replace dnsmasq.d/lan.conf 192.0.2.1 0.0.0.0
    compose restart
    await "the edited filter applies" prints 0.0.0.0 query banner.ads.example
}

crash() {
    kill_container dnsmasq
}
