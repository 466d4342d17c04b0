services:
  sftp:
    image: sftp
    restart: always
    command: alice:1001:upload
    ports:
      - "2222:22"
    volumes:
      - ./ssh_host_ed25519_key:/etc/ssh/ssh_host_ed25519_key
      - ./keys:/home/alice/.ssh/keys:ro
      - ./upload:/home/alice/upload
