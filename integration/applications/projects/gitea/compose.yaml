networks:
  gitea:
    external: false

services:
  server:
    image: gitea
    container_name: gitea
    restart: always
    environment:
      - USER_UID=1000
      - USER_GID=1000
      - GITEA__database__DB_TYPE=postgres
      - GITEA__database__HOST=db:5432
      - GITEA__database__NAME=forge
      - GITEA__database__USER=forge
      - GITEA__database__PASSWD=${DB_PASSWORD}
      - GITEA__security__INSTALL_LOCK=true
      - GITEA__api__MAX_RESPONSE_ITEMS=50
    networks:
      - gitea
    ports:
      - "3000:3000"
      - "222:22"
    volumes:
      - ./gitea:/data
      - /etc/timezone:/etc/timezone:ro
      - /etc/localtime:/etc/localtime:ro
    depends_on:
      - db

  db:
    image: postgres
    restart: always
    environment:
      - POSTGRES_USER=forge
      - POSTGRES_PASSWORD=${DB_PASSWORD}
      - POSTGRES_DB=forge
    networks:
      - gitea
    volumes:
      - ./postgres:/var/lib/postgresql/data
