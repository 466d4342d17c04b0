# RabbitMQ, arranged like the official image.
# shellcheck shell=bash
add_packages rabbitmq-server
add_user rabbitmq 999 /var/lib/rabbitmq /var/log/rabbitmq /etc/rabbitmq /etc/rabbitmq/conf.d
# Debian's commands in /usr/sbin are wrappers that switch the user and redirect the log.
for program in usr/lib/rabbitmq/lib/rabbitmq_server-*/sbin/*; do
    ln -s "/$program" usr/local/bin/
done
printf '%s\n' 'log.console = true' 'log.file = false' >etc/rabbitmq/conf.d/10-defaults.conf
configure <<'END'
{Entrypoint: ["docker-entrypoint.sh"], Cmd: ["rabbitmq-server"], Env: ["HOME=/var/lib/rabbitmq", "LANG=C.UTF-8"],
 Volumes: {"/var/lib/rabbitmq": {}}, ExposedPorts: {"4369/tcp": {}, "5672/tcp": {}, "25672/tcp": {}}}
END
