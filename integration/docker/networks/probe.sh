#!/bin/sh
# Requests all targets in parallel, and prints `CLIENT LABEL` for each that answers. A service must answer with its name.
# Usage: probe.sh CLIENT LABEL=TARGET…      A label is `outside`, `name:SERVICE` or `address:SERVICE`.
client=$1
shift
for target; do
    label=${target%%=*}
    {
        answer=$(timeout 1 wget -qO- "http://${target#*=}" 2>/dev/null) || exit
        if [ "$label" = outside ] || [ "$answer" = "${label#*:}" ]; then echo "$client $label"; fi
    } &
done
wait
