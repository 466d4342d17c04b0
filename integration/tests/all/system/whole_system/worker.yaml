# A second service that has the release's version.
services:
  worker:
    image: ${IMAGE}
    command: sleep 9999
    environment: [VERSION]
    mem_limit: 32m
    stop_grace_period: 1s
    healthcheck: {test: [CMD, "true"], interval: 1s}
    deploy:
      update_config: {monitor: 2s}
      resources:
        reservations: {cpus: "0.01"}
