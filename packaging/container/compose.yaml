# One board of a cluster in a container. docs/guides/container.md says how to begin.
services:
  pinfold:
    image: pinfold:latest
    # Boards find each other and reach each other's ports as without a container.
    network_mode: host
    volumes:
      # Or a folder of the user with the id 1000, as a disk for the content: /mnt/disk/pinfold:/data
      - data:/data
    restart: unless-stopped
    # Leadership is handed over, and what is under way comes to its end.
    stop_grace_period: 2m
    read_only: true
    environment:
      TMPDIR: /data
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck:
      test: ["CMD", "pinfold", "id"]
      interval: 1m
      start_period: 5m

volumes:
  data:
