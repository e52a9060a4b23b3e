package compat;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.LongStream;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Writes numbers with Flink's exactly-once sink and its default transaction timeout of an hour, and reads them. */
public class Flink {
    static final String SERVERS = System.getenv("BOOTSTRAP_SERVERS");
    static final List<String> NUMBERS = LongStream.range(0, 300).mapToObj(Long::toString).toList();

    public static void main(String[] arguments) throws Exception {
        var settings = Map.of("restart-strategy.type", "none", "execution.checkpointing.interval", "500 ms",
                "rest.bind-address", "127.0.0.1", "jobmanager.bind-host", "127.0.0.1");
        var job = StreamExecutionEnvironment.createLocalEnvironment(1, Configuration.fromMap(settings));
        job.fromData(NUMBERS).sinkTo(KafkaSink.<String>builder()
                .setBootstrapServers(SERVERS)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("numbers")
                .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                        .setTopic("numbers").setValueSerializationSchema(new SimpleStringSchema()).build())
                .build());
        job.execute();
        List<String> committed = readCommitted();
        if (!committed.equals(NUMBERS)) throw new AssertionError(committed);
    }

    static List<String> readCommitted() {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", SERVERS, "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        List<String> values = new ArrayList<>();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(new TopicPartition("numbers", 0)));
            for (int polls = 0; polls < 30 && values.size() < NUMBERS.size(); polls++) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
            }
        }
        return values;
    }
}
