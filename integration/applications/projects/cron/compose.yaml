services:
  backup:
    image: cron
    restart: unless-stopped
    stop_grace_period: 1s
    environment:
      BACKUP_NAME: nightly
    volumes:
      - ./crontab:/crontab:ro
      - ./backup.sh:/usr/local/bin/backup:ro
      - documents:/documents
      - ./backups:/backups

volumes:
  documents:
