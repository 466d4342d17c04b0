# Each service prints parts of view.sh, and stays.
x-service: &service
  image: $REGISTRY/busybox
  entrypoint: [sh, -c, 'sh /view.sh "$$@"; echo view: done; exec sleep 9999', sh]
  configs: [{source: view, target: /view.sh}]
  stop_grace_period: 1s
  restart: "no"

services:
  plain:
    <<: *service
    command: apparmor processes cgroup limits mounts
  limited:
    <<: *service
    entrypoint: [sh, -c]
    command:
      - |
        sh /view.sh apparmor processes cgroup
        echo view: done
        until [ -e /tmp/work ]; do sleep 2; done
        { $WORKER; } 2>/dev/null
        echo worker: $$?
        exec sleep 9999
    security_opt: ["no-new-privileges:true"]
    mem_limit: 64m
    mem_reservation: 32m
    cpus: 0.9
    pids_limit: 77
    healthcheck:
      test: test -s /tmp/check || sh /view.sh apparmor >/tmp/check
      interval: 20s
      timeout: 5m
  privileged:
    <<: *service
    command: apparmor cgroup_mount
    privileged: true
  unconfined:
    <<: *service
    command: apparmor
    security_opt: [apparmor=unconfined]
  # It holds 200 MB in one process.
  database:
    <<: *service
    profiles: [database]
    entrypoint: [sh, -c, 'mkfifo /pipe; exec 3<>/pipe; (head -c 1 >/dev/null; echo loaded) <&3 & exec dd if=/dev/zero of=/pipe bs=200M']

configs:
  # A file would have to be on the host of the Docker daemon.
  view: {content: $VIEW}
