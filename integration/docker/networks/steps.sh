#!/usr/bin/env bash
# Who reaches whom in random projects: by name, by container address, and outside. The registry stands for the outside.
#   SEEDS    one for each project
#   AGENTS   the host names of two agents, over which tepui spreads the services
# shellcheck source=integration/docker/common.sh
. ../common.sh

read -ra agents <<<"${AGENTS:?}"
declare -A networks_of addresses_of is_internal

# Sets `number` to a value below the argument. The sequence of $RANDOM depends on the version of bash.
draw() {
    state=$(((state * 1103515245 + 12345) % 2147483648))
    number=$((state / 65536 % $1))
}

# Chooses the networks, and each service's one or two of them.
choose_project() {
    local state=$(($1 * 7919))
    local number name first
    draw 3
    networks=(front back default)
    [ "$number" -ne 0 ] || networks=(front back side)
    draw 4
    [ "$number" -ne 0 ] || networks=("${networks[@]:1}")
    for name in "${networks[@]}"; do
        draw 3
        is_internal[$name]=false
        [ "$number" -ne 0 ] || is_internal[$name]=true
    done
    draw 3
    names=(a b c d e)
    names=("${names[@]:number}")
    for name in "${names[@]}"; do
        draw ${#networks[@]}
        first=$number
        networks_of[$name]=${networks[first]}
        draw $((2 * ${#networks[@]}))
        [ "$number" -eq "$first" ] || networks_of[$name]+=${networks[number]:+ ${networks[number]}}
    done
}

print_project() {
    local name index
    echo 'services:'
    for index in "${!names[@]}"; do
        name=${names[index]}
        cat <<END
  $name:
    image: $REGISTRY/busybox
    command: sh -c 'echo $name >/tmp/index.html; exec httpd -f -h /tmp'
    stop_grace_period: 0s
    volumes: ['./probe.sh:/probe.sh:ro']
    deploy: {placement: {constraints: ['node.hostname == ${agents[index % 2]}']}}
END
        [ "${networks_of[$name]}" = default ] || echo "    networks: [${networks_of[$name]// /, }]"
    done
    echo 'networks:'
    for name in "${networks[@]}"; do
        echo "  $name: {internal: ${is_internal[$name]}}"
    done
}

# The connections that the networks allow, as probe.sh prints them.
list_allowed() {
    local client server network
    for client in "${names[@]}"; do
        for network in ${networks_of[$client]}; do
            ${is_internal[$network]} || echo "$client outside"
            for server in "${names[@]}"; do
                [[ " ${networks_of[$server]} " != *" $network "* ]] || printf '%s\n' "$client "{name,address}":$server"
            done
        done
    done | sort -u
}

# Waits until every service listens, so that only the networks can refuse a connection.
find_addresses() {
    local name
    for name in "${names[@]}"; do
        inside "$name" "timeout $PATIENCE sh -c 'until wget -qO- 127.0.0.1; do sleep 0.1; done' >&2; ip -4 -o address" |
            awk '$2 != "lo" { sub("/.*", "", $4); print $4 }' >"addresses.$name" &
    done
    wait
    for name in "${names[@]}"; do
        addresses_of[$name]=$(<"addresses.$name")
    done
}

# Tries all connections at once, and prints those that succeed. Under Docker, a container has an address in each network.
probe() {
    local name address
    local targets=
    for name in "${names[@]}"; do
        targets+=" name:$name=$name"
        for address in ${addresses_of[$name]}; do
            targets+=" address:$name=$address"
        done
    done
    for name in "${names[@]}"; do
        inside "$name" "sh /probe.sh $name outside=${REGISTRY%%/*}/v2/ $targets" >"reached.$name" &
    done
    wait
    for name in "${names[@]}"; do
        cat "reached.$name"
    done
}

# A probe's timeout is short, so a busy machine may need several rounds. A connection counts if it succeeds in any.
compare() {
    local deadline=$((SECONDS + PATIENCE))
    local name
    list_allowed >allowed
    probe >reached
    until [ -z "$(sort -u reached | comm -13 - allowed)" ]; do
        if [ $SECONDS -ge $deadline ]; then
            echo "seed $1: TIMEOUT"
            break
        fi
        probe >>reached
    done
    for name in "${names[@]}"; do
        echo "seed $1, $name in ${networks_of[$name]}: $(sed -n "s/^$name //p" reached | sort -u | paste -sd ' ')"
    done
}

push busybox
for seed in $SEEDS; do
    export COMPOSE_PROJECT_NAME=seed$seed
    choose_project "$seed"
    print_project | tee compose.yaml >&2
    step up -d
    find_addresses
    compare "$seed"
    step down
done
