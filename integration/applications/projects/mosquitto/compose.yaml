services:
  mosquitto:
    image: eclipse-mosquitto
    container_name: mosquitto
    restart: unless-stopped
    ports:
      - "127.0.0.1:1883:1883"
    volumes:
      - ./config:/mosquitto/config
      - ./data:/mosquitto/data
      - ./log:/mosquitto/log

  # A home automation hub is on the host network to discover devices.
  hub:
    image: eclipse-mosquitto
    restart: unless-stopped
    network_mode: host
    command:
      - sh
      - -c
      - while :; do mosquitto_sub -h 127.0.0.1 -t 'home/#' -v >>/config/events; sleep 1; done
    init: true
    volumes:
      - hub:/config
    depends_on:
      - mosquitto

volumes:
  hub:
