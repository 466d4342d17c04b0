services:
  prometheus:
    image: prometheus
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=200h
    ports:
      - "9090:9090"
    extra_hosts:
      - host.docker.internal:host-gateway
    volumes:
      - ./prometheus:/etc/prometheus
      - prometheus_data:/prometheus

  node-exporter:
    image: node-exporter
    restart: unless-stopped
    command:
      - --path.rootfs=/host
      - --collector.disable-defaults
      - --collector.filesystem
      - --collector.textfile
      - --collector.textfile.directory=/textfile
    network_mode: host
    pid: host
    volumes:
      - /:/host:ro,rslave
      - /srv/textfile:/textfile:ro

  blackbox-exporter:
    image: blackbox-exporter
    restart: unless-stopped
    expose:
      - 9115

volumes:
  prometheus_data:
