# For confluentinc/cp-kafka, in the style of Kafka UI's examples: the users are in a JAAS file, and ACLs are on.
x-expect:
  outside: localhost:9092
  settings: [security.protocol=SASL_PLAINTEXT, sasl.mechanism=PLAIN, sasl.username=admin, sasl.password=secret]
  topics: {audit: 1}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    ports: ["127.0.0.1:9092:9092"]
    configs: [jaas.conf, client.properties]
    environment:
      CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: SASL_PLAINTEXT://kafka:29092,HOST://0.0.0.0:9092,CONTROLLER://kafka:29093
      KAFKA_ADVERTISED_LISTENERS: SASL_PLAINTEXT://kafka:29092,HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: SASL_PLAINTEXT:SASL_PLAINTEXT,HOST:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: SASL_PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:29093
      KAFKA_OPTS: -Djava.security.auth.login.config=/jaas.conf
      KAFKA_SECURITY_PROTOCOL: SASL_PLAINTEXT
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
      KAFKA_SUPER_USERS: User:admin;User:ANONYMOUS
    healthcheck:
      test: kafka-broker-api-versions --bootstrap-server kafka:29092 --command-config /client.properties
  setup:
    image: ${RINGLOG_IMAGE}
    depends_on: {kafka: {condition: service_healthy}}
    configs: [client.properties]
    command: kafka-topics --bootstrap-server kafka:29092 --command-config /client.properties --create --topic audit
configs:
  jaas.conf:
    content: |
      KafkaServer {
        org.apache.kafka.common.security.plain.PlainLoginModule required
        username="admin" password="secret" user_admin="secret";
      };
      Client {};
  client.properties:
    content: |
      security.protocol=SASL_PLAINTEXT
      sasl.mechanism=PLAIN
      sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="secret";
