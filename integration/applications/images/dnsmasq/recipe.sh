# dnsmasq, arranged like dockurr/dnsmasq: it reads the files in /etc/dnsmasq.d.
# shellcheck shell=bash
add_packages dnsmasq-base
mkdir -p etc/dnsmasq.d
echo 'conf-dir=/etc/dnsmasq.d,*.conf' >etc/dnsmasq.conf
configure <<<'{Cmd: ["dnsmasq", "--keep-in-foreground", "--log-facility=-"], ExposedPorts: {"53/tcp": {}, "53/udp": {}}}'
