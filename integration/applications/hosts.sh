# Test hosts that can lose power, and the network and the registry that they share. Source it only inside the sandbox.
# Each host has its own network, mount and PID namespaces, and keeps its disk in $WORK/NAME.
# shellcheck shell=bash

export GATEWAY=10.99.0.254
REGISTRY=$GATEWAY:5000
CGROUP_PREFIX=application-host
# The PID of the `unshare` of each running host.
declare -A RUNNING_HOSTS=()

# The hosts are named host1 and host2.
address_of() {
    echo "10.99.0.${1#host}"
}

start_network() {
    ip link add switch type bridge
    ip address add "$GATEWAY/24" dev switch
    ip link set switch address 02:00:00:00:00:fe up
    printf '%s\n' '127.0.0.1 localhost' "$(address_of host1) host1" "$(address_of host2) host2" >"$WORK/hosts"
}

# start_registry DIRECTORY
start_registry() {
    cat >"$WORK/registry.yaml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: "$1"}}
http: {addr: "$REGISTRY"}
END
    docker-registry serve "$WORK/registry.yaml" >"$WORK/registry.out" 2>&1 &
    disown
    await "the registry answers" curl -fsS "http://$REGISTRY/v2/"
}

# limit_disk NAME MEGABYTES: gives a host a file system of its own, before its boot.
limit_disk() {
    mkdir "$WORK/$1"
    truncate --size="$2M" "$WORK/$1.disk"
    mkfs.ext4 -q "$WORK/$1.disk"
    mount -o loop "$WORK/$1.disk" "$WORK/$1"
}

# limit_memory NAME MEGABYTES: caps the only host with its containers, before its boot. Its own processes are in $HOST_CGROUP.
limit_memory() {
    local group=/sys/fs/cgroup/$CGROUP_PREFIX
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        mkdir "$group"
        echo "$2M" >"$group/memory.max"
        [ ! -e "$group/memory.swap.max" ] || echo 0 >"$group/memory.swap.max"
    else
        group=/sys/fs/cgroup/memory/$CGROUP_PREFIX
        mkdir "$group"
        echo "$2M" >"$group/memory.limit_in_bytes"
        echo 0 >"$group/memory.swappiness"
    fi

    export HOST_CGROUP=$group/system
    mkdir "$HOST_CGROUP"
    printf '%s: %d kB\n' MemTotal $(($2 * 1024)) MemFree $(($2 * 512)) MemAvailable $(($2 * 512)) >"$WORK/$1.meminfo"
}

# boot_host NAME COMMAND…
boot_host() {
    local name=$1
    mkdir -p "$WORK/$name/srv"
    ip netns add "$name"
    # The MAC address is fixed, so that the ARP caches of others stay valid across a reboot.
    ip link add "$name" type veth peer name eth0 address "02:00:00:00:00:0${name#host}" netns "$name"
    ip link set "$name" master switch up
    ip -netns "$name" -batch - <<END
link set lo up
link set eth0 up
address add $(address_of "$name")/24 dev eth0
route add default via $GATEWAY
END
    nsenter --net="/run/netns/$name" unshare --mount --uts --ipc --pid --fork --kill-child --mount-proc \
        "$HERE/host_init.sh" "$@" >>"$WORK/$name.log" 2>&1 &
    RUNNING_HOSTS[$name]=$!
}

# Kills every process of all hosts, and removes what a reboot would: mounts, /run, network state and cgroups.
power_off_hosts() {
    local name
    local inits=()
    for name in "${!RUNNING_HOSTS[@]}"; do
        inits+=("$(pgrep --parent "${RUNNING_HOSTS[$name]}")")
    done
    # The kernel kills a PID namespace with its init, and `unshare` exits once the namespace is empty.
    kill -KILL "${inits[@]}"
    for name in "${!RUNNING_HOSTS[@]}"; do
        wait "${RUNNING_HOSTS[$name]}" 2>/dev/null || true
        ip link delete "$name"
        ip netns delete "$name"
    done
    RUNNING_HOSTS=()
    await "the cgroups of the hosts are removed" find /sys/fs/cgroup -depth -type d -path "*/$CGROUP_PREFIX*" -delete
}
