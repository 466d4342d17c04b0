# The services with `runs` count their runs in a shared volume.
x-box: &box
  image: $REGISTRY/busybox
  init: true
  volumes: [runs:/runs]

services:
  web:
    image: $REGISTRY/app
    user: root
    entrypoint: [sh, /server.sh]
    restart: always
    environment: [EDIT]
    ports: ["3000:80"]
    volumes: [./server.sh:/server.sh:ro, /anonymous, named:/named, ./project:/project]
  client:
    <<: *box
    command: sh -c 'echo >>/runs/client; exec sleep 1000'
    depends_on: {web: {condition: service_healthy}}
  follower:
    <<: *box
    command: sh -c 'echo >>/tmp/starts; echo >>/runs/follower; exec sleep 1000'
    depends_on: {web: {condition: service_started, restart: true}}
  worker:
    image: $REGISTRY/busybox
    init: true
    command: sh -c 'hostname -i >/tmp/index.html; exec httpd -f -h /tmp'
    deploy: {replicas: 2, update_config: {parallelism: 1, order: start-first}}
  slow:
    <<: *box
    command: sh -c 'trap "sleep 1; echo >>/runs/graceful; exit" USR2; sleep 1000 & wait'
    stop_signal: SIGUSR2
    stop_grace_period: 1m
  # Docker gives a restarted container the lowest free address, so the one that this frees must lie above that of web.
  once: {<<: *box, depends_on: [web], command: sh -c 'echo >>/tmp/starts; cp /tmp/starts /runs/once-root; echo >>/runs/once; echo seeded'}

  never: {<<: *box, profiles: [exits], restart: "no", command: sh /runs/exit never 3 9}
  default: {<<: *box, profiles: [exits], command: sh /runs/exit default 3 1}
  always: {<<: *box, profiles: [exits], restart: unless-stopped, command: sh /runs/exit always 0 2}
  success: {<<: *box, profiles: [exits], restart: on-failure, command: sh /runs/exit success 0 9}
  limited: {<<: *box, profiles: [exits], restart: "on-failure:2", command: sh /runs/exit limited 3 9}
  policy:
    <<: *box
    profiles: [exits]
    command: sh /runs/exit policy 3 9
    deploy: {restart_policy: {condition: on-failure, max_attempts: 1}}
  tests: {<<: *box, profiles: [tests], command: sh -c 'echo >>/tmp/starts; cp /tmp/starts /runs/tests; sleep 2; exit 4'}
  sick:
    <<: *box
    profiles: [sick]
    command: sleep 1000
    healthcheck: {test: "false", interval: 1s, retries: 2}

volumes:
  named:
  runs:
