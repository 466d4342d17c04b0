services:
  master:
    image: redis
    restart: always
    command: redis-server --appendonly yes --repl-diskless-sync-delay 0
    volumes:
      - master:/data

  replica:
    image: redis
    restart: always
    command: redis-server --appendonly yes --replicaof master 6379
    volumes:
      - replica:/data
    depends_on:
      - master

  sentinel:
    image: redis
    restart: always
    # Sentinel rewrites its configuration file, so each replica needs a copy.
    command: sh -c 'cp /etc/redis/sentinel.conf /tmp/ && exec redis-sentinel /tmp/sentinel.conf'
    volumes:
      - ./sentinel.conf:/etc/redis/sentinel.conf:ro
    deploy:
      replicas: 3
    depends_on:
      - master
      - replica

volumes:
  master:
  replica:
