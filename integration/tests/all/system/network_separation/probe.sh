#!/bin/sh
# Serves a page, and keeps requesting the targets in /tmp/targets, from the container's first moment.
# A target is `allowed=ADDRESS` or `forbidden=ADDRESS`. Each request adds `TARGET reached` or `TARGET failed` to /tmp/results.
echo page >/tmp/index.html
echo "${TARGETS:-}" >/tmp/targets
: >/tmp/results
httpd -h /tmp
while :; do
    read -r targets </tmp/targets
    for target in $targets; do
        seconds=$PATIENCE
        [ "${target%=*}" = allowed ] || seconds=1
        {
            result=reached
            timeout "$seconds" wget -qO /dev/null "http://${target#*=}" 2>/dev/null || result=failed
            echo "$target $result" >>/tmp/results
        } &
    done
    sleep 0.5
done
