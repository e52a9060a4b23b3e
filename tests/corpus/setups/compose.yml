x-shared: &shared
  KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,HOST:PLAINTEXT,SECURE:SASL_SSL
  KAFKA_AUTO_CREATE_TOPICS_ENABLE: false
  KAFKA_LOG_RETENTION_HOURS: ${UNSET_RETENTION:-24}
services:
  zookeeper:
    image: confluentinc/cp-zookeeper:7.8.0
  one:
    image: confluentinc/cp-kafka:7.8.0
    environment:
      <<: *shared
      KAFKA_ADVERTISED_LISTENERS: INSIDE://one:19092,SECURE://localhost:9443,HOST://localhost:9092
      KAFKA_SSL_KEY_PASSWORD: secret
      KAFKA_HEAP_OPTS: -Xmx1g
      KAFKA_CREATE_TOPICS: orders:6:2,prices.v1:1:1:compact
  two:
    image: bitnami/kafka
    ports: ["127.0.0.1:9093:9092"]
    environment:
      - KAFKA_CFG_MESSAGE_MAX_BYTES=50000000
      - KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181
      - KAFKA_CFG_NUM_IO_THREADS=8
  topics:
    image: apache/kafka
    command: |
      kafka-topics.sh --create --topic invoices \
        --partitions=2 --config retention.ms=-1
  registry:
    image: confluentinc/cp-schema-registry
  shop:
    build: .
    depends_on: [database, topics]
    links: ["one:broker", database]
    environment: ["BROKERS=broker:19092"]
  database:
    image: postgres
