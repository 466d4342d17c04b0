# Prometheus with a blackbox exporter, and a node exporter on the host network that reads a directory of one host.
# shellcheck shell=bash

prepare() {
    mkdir -p "$SRV/textfile"
}

# query EXPRESSION FILTER: applies a jq filter to each result.
query() {
    http "http://$HOST:9090/api/v1/query" --data-urlencode "query=$1" | jq -r ".data.result[] | $2"
}

# The file is removed once it has been scraped, so that later only the database has the value.
write_value() {
    echo "note{key=\"$1\",value=\"$2\"} 1" >"$SRV/textfile/note.prom"
    prints "$2" read_value "$1" && rm "$SRV/textfile/note.prom"
}

read_value() {
    query "last_over_time(note{key=\"$1\"}[1h])" .metric.value
}

edit() {
    replace prometheus/prometheus.yml 'job_name: probe' 'job_name: website'
    compose restart prometheus
    await "the renamed probe succeeds" prints 1 query 'probe_success{job="website"}' '.value[1]'
}

crash() {
    kill_container prometheus
}
