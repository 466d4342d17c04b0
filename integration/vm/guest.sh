#!/bin/busybox sh
# Runs the tests of one scenario in the virtual machine, as a systemd unit. `shell` and `docker` take commands from outside.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/tmp
ip link set lo up 2>/dev/null || busybox ip link set lo up
# Prints the time since boot, to find slow steps.
mark() { echo "--- $1 after $(cut -d. -f1 /proc/uptime) s"; }
mark 'the start'
if [ "$(cat /scenario)" = cgroups ]; then
    /cluster.sh
    /gpus.sh
elif grep -qxE 'shell|docker' /scenario; then
    ip link set eth0 up
    ip address add 10.0.0.1/24 dev eth0
    ip address add 10.0.0.2/24 dev eth0
    ip address add fd00::1/64 dev eth0
    ip route add default via 10.0.0.254
    systemctl start multi-user.target
    mark 'the shell'
    HOME=/root nc -ll -p 23 -e /bin/sh
else
    "/$(cat /scenario).sh"
fi
mark 'all'
sync
# Like a power failure: nothing ends in order.
systemctl poweroff --force --force
