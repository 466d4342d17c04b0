services:
  db:
    image: mariadb
    restart: always
    command: --transaction-isolation=READ-COMMITTED --max-connections=50
    environment:
      MARIADB_DATABASE: cloud
      MARIADB_USER: cloud
      MARIADB_PASSWORD: ${DB_PASSWORD:?}
    volumes:
      - db:/var/lib/mysql
      - ./initdb:/docker-entrypoint-initdb.d:ro
    healthcheck:
      test: mariadb --host=127.0.0.1 --user=cloud --password=$$MARIADB_PASSWORD --execute='DO 1'
      interval: 1s
      retries: 3
    deploy:
      resources:
        limits:
          memory: 512M

volumes:
  db:
