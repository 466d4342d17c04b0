services:
  proxy:
    image: nginx
    restart: always
    ports:
      - "8081:80"
    volumes:
      - ./proxy.conf:/etc/nginx/conf.d/default.conf:ro
    depends_on:
      - files

  files:
    image: nginx
    restart: always
    volumes:
      - ./files.conf:/etc/nginx/conf.d/default.conf:ro
      - uploads:/usr/share/nginx/html

volumes:
  uploads:
