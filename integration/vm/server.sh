#!/bin/busybox sh
# shellcheck shell=dash
# Runs in the virtual machine: installs `tepui server --agent` as a service and runs an app on it, before and after the
# power fails. Prints a line "RESULT name value" for each result.
# Usage: server.sh before|after
result() { echo "RESULT server::$1 $2"; }
# Repeats a command until it succeeds, at most 100 times.
retry() {
    for _ in $(seq $((100 * $(cat /timeout-scale)))); do
        "$@" >/dev/null 2>&1 && return
        sleep 2
    done
    return 1
}
page() { busybox wget -q -O - http://10.0.0.1:31600/; }

# The login must outlive the power failure.
export HOME=/root
busybox ip address add 10.0.0.1/24 dev lo
if [ "$1" = before ]; then
    /usr/bin/dpkg --force-depends --force-unsafe-io --install /packages/tepui_1_*.deb
    tepui server --agent --ip=10.0.0.1 --install >/tmp/install.out
    result installed "$? $(systemctl is-enabled tepui-server)"
    retry tepui login "$(grep -o -- '--join=tepui-user[^ ]*' /tmp/install.out)"
    retry tepui status
    # Each start adds a line to its data.
    tepui app create --id=db --image=oci:/image:latest --mem=32 --ports=31600 --volume=data:/db,10M --no-wait \
        --command='echo start >>/db/index.html; exec busybox httpd -f -p 31600 -h /db'
    retry page
    systemctl restart tepui-server
    retry tepui status
    touch /installed
else
    # This machine doesn't boot to multi-user.target.
    systemctl start tepui-server
fi
retry page
result "data_$1" "$(page | tr '\n' ' ')"
retry tepui status
tepui status
result "status_$1" $?
