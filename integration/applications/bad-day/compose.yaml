services:
  db:
    image: postgres
    restart: always
    # A full disk is fatal to PostgreSQL if it hits the WAL, on any engine. With these settings, bulk writes bypass the WAL.
    command: -c wal_level=minimal -c max_wal_senders=0 -c max_wal_size=48MB -c min_wal_size=32MB -c autovacuum=off -c jit=off
    environment:
      POSTGRES_PASSWORD: secret
    volumes:
      - data:/var/lib/postgresql/data

  web:
    image: nginx
    restart: always
    # The page differs after each start.
    command: sh -c 'cat /proc/sys/kernel/random/uuid >/usr/share/nginx/html/index.html && exec nginx -g "daemon off;"'
    ports:
      - "8081:80"
    volumes:
      - ./site.conf:/etc/nginx/conf.d/default.conf:ro

volumes:
  data:
