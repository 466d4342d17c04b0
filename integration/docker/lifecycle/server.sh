#!/bin/sh
# A web server that records its starts in each kind of storage, and the signal that stops it.
for directory in /state /anonymous /named /project /tmp; do
    echo start >>$directory/starts
done
for signal in TERM USR1 USR2; do
    # shellcheck disable=SC2064
    trap "echo $signal >>/named/signals; exit" $signal
done
echo "$(cat /version) $EDIT" >/tmp/index.html
echo serving
httpd -f -h /tmp &
wait $!
