# Another stack of the team, which the networks of compose.yaml don't restrict.
services:
  client:
    image: ${IMAGE}
    command: sh /probe.sh
    stop_grace_period: 0s
    volumes: ["./probe.sh:/probe.sh:ro"]
    environment: [PATIENCE, TARGETS]
    deploy: {placement: {constraints: [node.hostname == h4]}}
