# One Ringlog node. ../docs/starting/containers.md explains this file.
#
#   docker compose -f broker/deploy/compose.yaml up --wait
#
# Clients on the host connect to 127.0.0.1:9092, and other containers to ringlog:9092.
# The console is at http://127.0.0.1:9644.
name: ringlog

services:
  ringlog:
    image: ${RINGLOG_IMAGE:-ringlog}
    environment:
      KAFKA_LISTENERS: CONTAINERS://:9092,HOST://:19092
      KAFKA_ADVERTISED_LISTENERS: CONTAINERS://ringlog:9092,HOST://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTAINERS:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: CONTAINERS
      RINGLOG_CONSOLE: open
    # Neither port asks for a login, so only the host itself may reach them.
    ports:
      - 127.0.0.1:9092:19092
      - 127.0.0.1:9644:9644
    volumes:
      - data:/var/lib/ringlog
    read_only: true
    cap_drop: [ALL]
    security_opt:
      - no-new-privileges:true
      # Docker forbids io_uring, so Ringlog uses epoll. This line allows io_uring.
      # - seccomp=./seccomp.json
    restart: unless-stopped
    # A stop flushes all logs. If it is cut short, the next start has to check them.
    stop_grace_period: 2m

volumes:
  data:
