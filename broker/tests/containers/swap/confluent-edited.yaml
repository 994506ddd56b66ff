# For confluentinc/cp-kafka 7.3, in the style of Airflow: the command edits the image's scripts, and lists have spaces.
x-expect: {outside: "localhost:9092", topics: {tasks: 2}}
services:
  broker:
    image: ${RINGLOG_IMAGE}
    hostname: broker
    ports: ["127.0.0.1:9092:9092"]
    environment:
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_BROKER_ID: 1
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: >
        PLAINTEXT://broker:29092, HOST://0.0.0.0:9092, CONTROLLER://broker:29093
      KAFKA_ADVERTISED_LISTENERS: >
        PLAINTEXT://broker:29092, HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: >
        PLAINTEXT:PLAINTEXT, HOST:PLAINTEXT, CONTROLLER:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker:29093
      KAFKA_JMX_PORT: 9101
    command:
      - bash
      - -ec
      - |
        cd /etc/confluent/docker
        sed -i /KAFKA_ZOOKEEPER_CONNECT/d configure
        echo "kafka-storage format --ignore-formatted -t $$(kafka-storage random-uuid) -c /etc/kafka/kafka.properties" >ensure
        ./run &
        cub kafka-ready -b broker:29092 1 60
        kafka-topics --bootstrap-server broker:29092 --create --topic tasks --partitions 2 --replication-factor 1
        wait
    healthcheck:
      test: echo >/dev/tcp/localhost/9092
