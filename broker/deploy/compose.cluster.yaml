# Three Ringlog nodes, each a broker and a controller. ../docs/starting/containers.md explains this file.
#
#   docker compose -f broker/deploy/compose.cluster.yaml up --wait
#
# Clients on the host connect to 127.0.0.1:9092, 9093 and 9094, and other containers to ringlog-1:9092,
# ringlog-2:9092 and ringlog-3:9092. The console is at http://127.0.0.1:9644, 9645 and 9646.
name: ringlog-cluster

# No node may wait for another with depends_on: a new cluster becomes ready only when all three run.
x-node: &node
  image: ${RINGLOG_IMAGE:-ringlog}
  # Ringlog runs one shard for each CPU, and takes a quarter of the memory for records.
  cpus: 1
  mem_limit: 2g
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    # Docker forbids io_uring, so Ringlog uses epoll. This line allows io_uring.
    # - seccomp=./seccomp.json
  restart: unless-stopped
  # A stop flushes all logs. If it is cut short, the next start has to check them.
  stop_grace_period: 2m

x-environment: &environment
  RINGLOG_VOTERS: 1@ringlog-1:9093,2@ringlog-2:9093,3@ringlog-3:9093
  RINGLOG_CONTROLLER_LISTEN: :9093
  KAFKA_LISTENERS: CONTAINERS://:9092,HOST://:19092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTAINERS:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: CONTAINERS
  RINGLOG_CONSOLE: open

# No port asks for a login, so only the host itself may reach the published ones.
services:
  ringlog-1:
    <<: *node
    environment:
      <<: *environment
      RINGLOG_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: CONTAINERS://ringlog-1:9092,HOST://127.0.0.1:9092
    ports:
      - 127.0.0.1:9092:19092
      - 127.0.0.1:9644:9644
    volumes:
      - data-1:/var/lib/ringlog

  ringlog-2:
    <<: *node
    environment:
      <<: *environment
      RINGLOG_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: CONTAINERS://ringlog-2:9092,HOST://127.0.0.1:9093
    ports:
      - 127.0.0.1:9093:19092
      - 127.0.0.1:9645:9644
    volumes:
      - data-2:/var/lib/ringlog

  ringlog-3:
    <<: *node
    environment:
      <<: *environment
      RINGLOG_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: CONTAINERS://ringlog-3:9092,HOST://127.0.0.1:9094
    ports:
      - 127.0.0.1:9094:19092
      - 127.0.0.1:9646:9644
    volumes:
      - data-3:/var/lib/ringlog

volumes:
  data-1:
  data-2:
  data-3:
