# A stack below a team's path, whose workload policy sets the network and the limits.
services:
  web:
    image: ghost:6
    ports: ["8080:2368"]
    volumes: [content:/content]
    depends_on: [setup]

  setup:
    image: ghost:6
    mem_limit: 256m
    volumes: [content:/content]
    deploy: {mode: replicated-job}

volumes:
  content:
