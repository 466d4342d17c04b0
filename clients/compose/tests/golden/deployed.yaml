# deployed.json has the definitions that ecad3002 stored for this project.
services:
  db:
    image: 10.99.0.1:5000/declaring
    command: sleep 999
    restart: "no"
    init: false
    healthcheck: {test: "true", interval: 1s, retries: 5}
    volumes: [data:/data, /anonymous, ./conf:/conf]
    ports: ["31080:80", "127.0.0.1:5432:5432"]
  seed:
    image: 10.99.0.1:5000/declaring
    command: "true"
    restart: "no"
    volumes: [/anonymous]
    depends_on: {db: {condition: service_healthy}}
  My_Web:
    image: 10.99.0.1:5000/declaring
    command: sleep 999
    pull_policy: always
    platform: linux/amd64
    dns: 10.0.0.1
    ports: ["80"]
    volumes: [./conf/a:/a]
    depends_on: {seed: {condition: service_started}, db: {condition: service_started, restart: true}}
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      restart_policy: {condition: on-failure, delay: 5s}
      update_config: {failure_action: rollback}
volumes:
  data:
