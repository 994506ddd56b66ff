# For apache/kafka, in the style of Kafka's own examples: Java's key stores, and certificates for the clients.
x-expect:
  outside: localhost:9093
  settings: [security.protocol=SSL, ssl.ca.location=secrets/certificate.pem,
             ssl.certificate.location=secrets/certificate.pem, ssl.key.location=secrets/key.pem]
  topics: {payments: 1}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    ports: ["127.0.0.1:9093:9093"]
    volumes: ["./secrets:/etc/kafka/secrets"]
    configs: [client.properties]
    environment:
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: SSL://:9093,SSL-INSIDE://:9094,CONTROLLER://:9095
      KAFKA_ADVERTISED_LISTENERS: SSL://localhost:9093,SSL-INSIDE://kafka:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: SSL:SSL,SSL-INSIDE:SSL,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: SSL-INSIDE
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9095
      KAFKA_SSL_CLIENT_AUTH: required
      KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: ""
      KAFKA_SSL_KEYSTORE_FILENAME: keys.jks
      KAFKA_SSL_TRUSTSTORE_FILENAME: trust.jks
      KAFKA_SSL_KEY_CREDENTIALS: password
      KAFKA_SSL_KEYSTORE_CREDENTIALS: password
      KAFKA_SSL_TRUSTSTORE_CREDENTIALS: password
    healthcheck:
      test: >
        /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9094 --command-config /client.properties
        --create --if-not-exists --topic payments
configs:
  client.properties:
    content: |
      security.protocol=SSL
      ssl.keystore.location=/etc/kafka/secrets/keys.jks
      ssl.keystore.password=changeit
      ssl.truststore.location=/etc/kafka/secrets/trust.jks
      ssl.truststore.password=changeit
