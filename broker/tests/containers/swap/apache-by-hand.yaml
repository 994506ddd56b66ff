# For apache/kafka, in the style of Strimzi's and Quarkus's examples: the command formats and starts the broker.
x-expect: {inside: "kafka:9092", topics: {prices: 3}}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    configs: [server.properties]
    environment: {LOG_DIR: /tmp/logs}
    working_dir: /opt/kafka
    command: >
      sh -c 'bin/kafka-storage.sh format --standalone -t $$(bin/kafka-storage.sh random-uuid) -c /server.properties &&
      bin/kafka-server-start.sh /server.properties --override num.partitions=3 --override num.io.threads=2'
    healthcheck:
      test: bin/kafka-metadata-quorum.sh --bootstrap-server localhost:9092 describe --status | grep LeaderId
  setup:
    image: ${RINGLOG_IMAGE}
    depends_on: [kafka]
    command: /opt/kafka/bin/kafka-topics.sh --bootstrap-server=kafka:9092 --create --topic=prices
configs:
  server.properties:
    content: |
      process.roles=broker,controller
      node.id=1
      listeners=PLAINTEXT://:9092,CONTROLLER://:9093
      advertised.listeners=PLAINTEXT://kafka:9092,CONTROLLER://localhost:9093
      controller.listener.names=CONTROLLER
      controller.quorum.bootstrap.servers=localhost:9093
      log.dirs=/tmp/kraft-combined-logs
