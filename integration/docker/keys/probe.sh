#!/bin/sh
# Prints what the main process of a container observes, and stays.
see() {
    echo "$1: $(eval "$2" 2>/dev/null | tr '\t\n' '  ' | tr -s ' ' | sed 's/ $//')"
}

# The value of a cgroup v2 file, or of its equivalent in cgroup v1.
limit() {
    cat "/sys/fs/cgroup/$1" "/sys/fs/cgroup/$2" | cut -d ' ' -f 1 | sed -E 's/^(-1|[0-9]{15,})$/max/'
}

writable() {
    for path; do
        if touch "$path/new"; then echo "$path"; fi
    done
}

echo "arguments: $(printf '<%s>' "$@")"
if [ -t 1 ]; then echo 'terminal: yes'; else echo 'terminal: no'; fi
if [ "$(tr '\0' '\n' </proc/$$/environ | sed -n 's/^HOSTNAME=//p')" = "$(hostname)" ]; then echo 'HOSTNAME: set'; fi
see user 'id -u; id -g; id -G | xargs -n 1 | sort -nu'
see directory pwd
see umask umask
see environment 'env | grep -E "^(APP_.*|HOME|PATH|TERM|HOST|PORT)=" | sort'
see writable 'writable / /state /scratch /dev/shm'
see devices 'ls /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/ptmx /dev/stdout /dev/extra'
see marker 'ls /.dockerenv'
see mtab 'grep -q " /proc " /etc/mtab && echo lists the mounts'
if [ "$(cut -d ' ' -f 5 /proc/$$/stat)" = $$ ]; then echo 'process group: leader'; fi
echo "$PROBES" | while IFS='=' read -r name script; do
    [ -z "$name" ] || see "$name" "$script"
done
echo 'probe: done'
exec sleep 1000
