services:
  kafka:
    image: apache/kafka
    ports: ["9092:9092"]
    environment:
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:29092,HOST://localhost:9092
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  schema-registry:
    image: confluentinc/cp-schema-registry
    ports: ["8081:8081"]
    depends_on: [kafka]
  topics:
    image: apache/kafka
    entrypoint: [sh, -c]
    command:
      - |
        kafka-topics.sh --bootstrap-server kafka:29092 --create --topic orders --partitions 3 --replication-factor 1
        for format in avro json protobuf; do
          kafka-topics.sh --bootstrap-server kafka:29092 --create --topic $$format
        done
  connect:
    image: confluentinc/cp-kafka-connect
    links: ["kafka:broker"]
    environment:
      CONNECT_BOOTSTRAP_SERVERS: broker:29092
  database:
    image: postgres
  shop:
    image: shop
    depends_on:
      database: {condition: service_started}
      topics: {condition: service_completed_successfully}
    environment:
      BROKERS: kafka:29092
      REGISTRY: http://schema-registry:8081
