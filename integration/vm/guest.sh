#!/bin/busybox sh
# Runs the tests of one scenario in the virtual machine, as a systemd unit. The scenarios `units` and `server` need a second boot.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/tmp
ip link set lo up 2>/dev/null || busybox ip link set lo up
# Prints the time since boot, to find slow steps.
mark() { echo "--- $1 after $(cut -d. -f1 /proc/uptime) s"; }
mark 'the start'
if [ "$(cat /scenario)" = cgroups ]; then
    /usr/bin/dpkg --force-depends --force-unsafe-io --install /packages/tepui_1_*.deb
    /cluster.sh
    /gpus.sh
elif [ "$(cat /scenario)" = server ]; then
    if [ -e /installed ]; then /server.sh after; else /server.sh before; fi
elif [ -e /devices ]; then
    /network.sh after
else
    /units.sh
    mark 'the units'
    /network.sh before
fi
mark 'all'
sync
# Like a power failure: nothing ends in order.
systemctl poweroff --force --force
