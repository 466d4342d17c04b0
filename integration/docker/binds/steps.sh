#!/usr/bin/env bash
# Each form of a bind mount, with a relative and an absolute source that is present, empty or missing. Each case is a service.
# It runs on the containers' host: first with STAGE=up, and after a reboot with STAGE=reboot.
#   UP_FLAGS   what makes `up` mount the project's real directories
# shellcheck source=integration/docker/common.sh
. ../common.sh

outside=$(realpath ..)/outside
cases=({short,short-ro,long,long-create,long-strict,device,device-nocopy,device-ro}-{relative,absolute}-{present,empty,missing})
read -ra flags <<<"-d $UP_FLAGS"

source_of() {
    case $1 in
    *-relative-*) echo "./$1" ;;
    *) echo "$outside/$1" ;;
    esac
}

mount_of() {
    local source long
    source=$(source_of "$1")
    long="type: bind, source: '$source', target: /state"
    case ${1%-*-*} in
    short) echo "'$source:/state'" ;;
    short-ro) echo "'$source:/state:ro'" ;;
    long) echo "{$long}" ;;
    long-create) echo "{$long, bind: {create_host_path: true}}" ;;
    long-strict) echo "{$long, bind: {create_host_path: false}}" ;;
    device) echo "'$1:/state'" ;;
    device-nocopy) echo "'$1:/state:nocopy'" ;;
    device-ro) echo "'$1:/state:ro'" ;;
    esac
}

# At each start, a service writes the owner, mode and files of its mount to a file with its name.
print_project() {
    local name
    echo services:
    for name in "${cases[@]}"; do
        cat <<END
  $name:
    image: $REGISTRY/stateful
    command: sh -c 'echo \$\$(stat -c %u:%a /state; ls -A /state; touch /state || echo read-only) >/seen/$name; exec sleep 1000'
    network_mode: host
    restart: always
    volumes: [$(mount_of "$name"), '$outside/seen:/seen']
END
    done

    echo volumes:
    for name in "${cases[@]}"; do
        if [[ $name = device-* ]]; then
            echo "  $name: {driver: local, driver_opts: {type: none, o: bind, device: '$(source_of "$name")'}}"
        fi
    done
}

# Gives each source the state in its name, and forgets what the services have seen.
reset_sources() {
    local name source
    for name in "${cases[@]}"; do
        source=$(source_of "$name")
        rm -rf "$source" "$outside/seen/$name"
        [[ $name = *-missing ]] || install -d -o 70 -m 775 "$source"
        [[ $name != *-present ]] || touch "$source/rows"
    done
}

# Whether a missing source may keep the service from starting.
is_doubtful() {
    [[ $1 = *-missing && $1 != short-* ]]
}

await_start() {
    local deadline=$((SECONDS + PATIENCE))
    until [ -s "$outside/seen/$1" ]; do
        [ $SECONDS -lt $deadline ] || { echo "$1: TIMEOUT" && return; }
        sleep 0.3
    done
}

look() {
    local source inside='no start' host=missing
    source=$(source_of "$1")
    [ ! -e "$outside/seen/$1" ] || inside=$(<"$outside/seen/$1")
    [ ! -e "$source" ] || host=$({ stat -c %u:%a "$source" && ls -A "$source"; } | xargs)
    echo "$1: $inside, on the host $host"
}

certain=()
doubtful=()
for name in "${cases[@]}"; do
    if is_doubtful "$name"; then doubtful+=("$name"); else certain+=("$name"); fi
done

if [ "$STAGE" = up ]; then
    push stateful
    mkdir -p "$outside/seen"
    print_project >compose.yaml
    reset_sources

    # Only one doubtful source is missing at a time, since it may fail a whole command.
    for name in "${doubtful[@]}"; do mkdir "$(source_of "$name")"; done
    step up "${flags[@]}" "${certain[@]}"
    for name in "${certain[@]}"; do await_start "$name" && look "$name"; done
    for name in "${doubtful[@]}"; do
        rmdir "$(source_of "$name")"
        if step up "${flags[@]}" "$name"; then await_start "$name"; fi
        look "$name"
        mkdir -p "$(source_of "$name")"
    done

    # All services run when the host goes down, and lose their sources with it.
    step up "${flags[@]}"
    for name in "${doubtful[@]}"; do await_start "$name"; done
    reset_sources
else
    for name in "${certain[@]}"; do await_start "$name" && look "$name"; done
    for name in "${doubtful[@]}"; do
        # A service that hasn't come back shows by this command that it can't.
        if [ -s "$outside/seen/$name" ] || step start "$name"; then await_start "$name"; fi
        look "$name"
    done
    if step up -d "${certain[0]}"; then result=works; else result=refused; fi
    echo "up beside missing sources: $result"
fi
