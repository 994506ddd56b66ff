# For apache/kafka: the logins and the retention are in a mounted file, and a variable names the directory.
x-expect:
  outside: localhost:9092
  settings: [security.protocol=SASL_PLAINTEXT, sasl.mechanism=PLAIN, sasl.username=admin, sasl.password=secret]
  topics: {ledger: 1}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data:/var/lib/kafka/data"]
    configs: [client.properties, {source: server.properties, target: /mnt/shared/config/server.properties}]
    environment: {KAFKA_LOG_DIRS: /var/lib/kafka/data}
    healthcheck:
      test: >
        flags="--bootstrap-server localhost:9092 --command-config /client.properties --topic ledger" &&
        kafka-topics.sh $$flags --create --if-not-exists && kafka-configs.sh $$flags --describe --all | grep ' retention.ms=-1 '
configs:
  server.properties:
    content: |
      listeners=SASL_PLAINTEXT://:9092
      advertised.listeners=SASL_PLAINTEXT://localhost:9092
      sasl.enabled.mechanisms=PLAIN
      listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="secret";
      log.retention.hours=-1
  client.properties:
    content: |
      security.protocol=SASL_PLAINTEXT
      sasl.mechanism=PLAIN
      sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="secret";
volumes:
  data:
