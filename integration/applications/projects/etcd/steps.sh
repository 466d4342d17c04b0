# Three etcd members with mTLS. A member accepts a peer only from an address of the name in its certificate.
# shellcheck shell=bash

prepare() {
    local member
    mkdir certs
    make_certificate certs/ca
    for member in etcd1 etcd2 etcd3; do
        make_certificate "certs/$member" -CA certs/ca.crt -CAkey certs/ca.key \
            -addext "subjectAltName=DNS:$member" -addext basicConstraints=CA:FALSE
    done
    rm certs/ca.key
}

write_value() {
    inside etcd1 etcdctl put "$1" "$2" && inside etcd1 etcdctl endpoint health --cluster
}

read_value() {
    inside etcd2 etcdctl get --print-value-only "$1"
}

edit() {
    replace compose.yaml 100000000 200000000
    compose up -d
    await "the new quota applies" inside etcd3 sh -c \
        'wget -qO- http://127.0.0.1:2379/metrics | grep -x "etcd_server_quota_backend_bytes 2e+08"'
}

crash() {
    kill_container etcd2
}
