#!/bin/sh
# The program of every generated container. It connects to `containers.py`, says who it is, and does what it is asked
# to. Each answer ends with the line `done`. The connection lasts as long as the container.
# Usage: program.sh service | hook NAME | one-off CODE
if [ "$1" != connected ]; then
    exec nc "${JOURNAL%:*}" "${JOURNAL#*:}" -e /bin/sh "$0" connected "$@"
fi
shift

# Adds a line to the file `log` of the container, and to that of each volume or mount that takes it.
write() {
    echo "$SERVICE-$VERSION" >>/tmp/log
    {
        [ "$IMAGE" != declaring ] || echo /srv/declared
        while read -r _ path _; do
            case $path in /srv/*) echo "$path" ;; esac
        done </proc/mounts
    } | sort -u | while read -r path; do
        [ ! -d "$path" ] || echo "$SERVICE-$VERSION" >>"$path/log"
    done 2>/dev/null
}

# reach NAME:PORT...
reach() {
    for peer; do
        echo "$peer $(printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 3 "${peer%:*}" "${peer#*:}" 2>&1 | tail -n 1)" &
    done
    wait
}

trap 'signalled=1; echo terminated' TERM
echo "$SERVICE $VERSION $IMAGE $*"
while true; do
    signalled=
    read -r request arguments || [ -n "$signalled" ] || exit 99
    # shellcheck disable=SC2086 # The arguments are words.
    case $request in
    '') continue ;;
    write) write ;;
    serve) echo "$SERVICE" >/dev/shm/index.html && httpd -p $arguments -h /dev/shm </dev/null >/dev/null ;;
    recover) : >/dev/shm/healthy ;;
    sicken) rm -f /dev/shm/healthy ;;
    files) grep -r '' /srv /tmp ;;
    owners) stat -c '%n:owner-%u-mode-%a' $arguments 2>/dev/null ;;
    reach) (reach $arguments) ;;
    exit) exit $arguments ;;
    esac
    echo 'done'
done
