# RabbitMQ with a mounted cookie, which its entrypoint chowns and which only its owner may read. The host name selects its data.
# shellcheck shell=bash

prepare() {
    openssl rand -hex 16 >.erlang.cookie
    chmod 600 .erlang.cookie
}

# api METHOD PATH JSON
api() {
    http --user guest:guest --request "$1" --header 'Content-Type: application/json' --data "$3" "http://$HOST:15672/api/$2"
}

# The API answers once the broker has confirmed the message, and so has written it to disk.
write_value() {
    local message
    message=$(jq -n --arg payload "$1=$2" \
        '{routing_key: "notes", properties: {delivery_mode: 2}, $payload, payload_encoding: "string"}')
    api PUT queues/%2F/notes '{"durable": true}' &&
        prints '{"routed":true}' api POST exchanges/%2F/amq.default/publish "$message"
}

# A write that was retried may have left two messages.
read_value() {
    api POST queues/%2F/notes/get '{"count": 100, "ackmode": "ack_requeue_true", "encoding": "auto"}' |
        jq -r '.[].payload' | sed -n "s/^$1=//p" | uniq
}

edit() {
    replace rabbitmq.conf 'channel_max = 100' 'channel_max = 200'
    compose restart
    # rabbitmqctl takes much CPU time, so it isn't used to wait for the start.
    await "the broker is back" http "http://$HOST:15672/"
    await "the new limit applies" prints '{ok,200}' inside rabbitmq rabbitmqctl eval 'application:get_env(rabbit, channel_max).'
}

crash() {
    kill_container rabbitmq
}
