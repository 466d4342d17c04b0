services:
  dnsmasq:
    image: dnsmasq
    container_name: dnsmasq
    restart: always
    cap_add:
      - NET_ADMIN
    ports:
      - 53:53/udp
      - 53:53/tcp
    volumes:
      - ./dnsmasq.d/:/etc/dnsmasq.d/
