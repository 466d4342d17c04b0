#!/bin/busybox sh
# shellcheck shell=dash
# Runs in the virtual machine: a pool of workers without limits uses up the memory beside an installed server, again and again.
# Prints a line "RESULT name value" for each result.
result() { echo "RESULT pressure::$1 $2"; }
# Waits up to six minutes, times TEST_TIMEOUT_SCALE, for a command to succeed.
eventually() {
    end=$(($(cut -d . -f 1 /proc/uptime) + 360 * $(cat /timeout-scale)))
    until "$@" >/dev/null 2>&1; do
        [ "$(cut -d . -f 1 /proc/uptime)" -lt "$end" ] || return 1
        sleep 2
    done
}
server() { systemctl show --property=MainPID,NRestarts,ActiveState tepui-server | sort | xargs; }
site() { wget -q -O - http://10.0.0.1:8088/; }
has_oom_kills() { [ "$(sed -n 's/^oom_kill //p' /proc/vmstat)" -ge "$1" ]; }
score() { cat "/proc/$(pidof "$1")/oom_score_adj"; }
pool_is_named() { tepui status | grep /blog/pool | grep -i memory; }

# The kernel would print a line for each killed process, in the middle of results.
dmesg -n 1
# Its lists of all processes would push the first kill out of its log.
echo 0 >/proc/sys/vm/oom_dump_tasks
ip link add lan type bridge
ip address add 10.0.0.1/24 dev lan
ip link set lan up
ip route add default dev lan
tepui server --agent --install --local_image_dirs=/image >/dev/null
result installed $?

mkdir -p /srv/pool
# The database is larger than any worker. Its limit equals its request, as the manual advises beside a pool.
cat >/srv/shop.yaml <<'END'
name: shop
services:
  db:
    image: oci:/image:latest
    mem_reservation: 220m
    mem_limit: 220m
    command: sh -c 'mkfifo /pipe; exec 3<>/pipe; exec /bin/dd if=/dev/zero of=/pipe bs=200M count=1'
  web:
    image: oci:/image:latest
    ports: ["8088:80"]
    command: sh -c 'echo open >/index.html; exec busybox httpd -f -h /'
END
cat >/srv/blog.yaml <<'END'
name: blog
services:
  pool:
    image: oci:/image:latest
    restart: always
    volumes: [/srv/pool:/pool]
    command: sh /pool/run
END
# Each worker stays smaller than the server, and is replaced when it dies.
cat >/srv/pool/run <<'END'
echo >>/pool/starts
until [ -e /pool/go ]; do sleep 1; done
for worker in $(seq 40); do
    while [ -e /pool/go ]; do
        awk 'BEGIN { s = "x"; while (length(s) < 2000000) s = s s; do kept[++i] = s i; while (!system("sleep 1; [ -e /pool/go ]")) }'
    done &
done
exec sleep 9999
END
tepui compose -f /srv/shop.yaml up -d && tepui compose -f /srv/blog.yaml up -d && eventually site && eventually pidof dd
result deployed $?
result server_before "$(server)"
result database_before "pid $(pidof dd)"
result database_score "$(score dd)"

touch /srv/pool/go
for round in 1 2 3; do
    eventually has_oom_kills $((round * 4))
    result "round_$round" "$? $(site)"
done
rm /srv/pool/go
result pool_starts "$(wc -l </srv/pool/starts)"
result server_after "$(server)"
result database_after "pid $(pidof dd)"
result victims "$(dmesg | sed -n 's/.*oom-kill:.*,task=\([^,]*\),.*/\1/p' | xargs) ."
eventually pool_is_named
result named $?
echo "--- status"
tepui status
echo "--- kernel"
dmesg | grep oom-kill:
cat /proc/pressure/memory
echo "--- journal"
journalctl -u 'tepui-*' --no-pager -o cat -n 80
