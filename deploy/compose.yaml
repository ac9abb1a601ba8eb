# Create the TLS certificates first: deploy/certificates.sh deploy/tls holdfast
name: holdfast
services:
  holdfast:
    image: holdfast:1.0.0-rc.4
    build: { context: .., dockerfile: deploy/Dockerfile }
    restart: unless-stopped
    init: true
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    ports: ["127.0.0.1:2379:2379"]
    tmpfs: [/tmp]
    volumes:
      - data:/var/lib/holdfast
      - ./tls/server:/etc/holdfast/server:ro
volumes:
  data:
