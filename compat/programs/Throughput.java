import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** For each line `default|large|single|read TOPIC COUNT` of its input, prints the seconds that it took: BOOTSTRAP. */
public final class Throughput {
    private static final int RECORD_BYTES = 1024;
    private static final Duration POLL_TIMEOUT = Duration.ofSeconds(60);
    private static final Map<String, Map<String, Object>> SETTINGS =
        Map.of("default", Map.of(), "large", Map.of("batch.size", 256 << 10), "single", Map.of("linger.ms", 0));

    public static void main(String[] words) throws Exception {
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            String command = input.next(), topic = input.next();
            int count = input.nextInt();
            long nanos = command.equals("read") ? read(words[0], topic, count) : write(words[0], command, topic, count);
            System.out.println(nanos / 1e9);
        }
    }

    /** Each value begins with its number, so that `read` notices a record that was not stored. */
    private static long write(String servers, String command, String topic, int count) throws Exception {
        var settings = new HashMap<>(SETTINGS.get(command));
        settings.put("bootstrap.servers", servers);
        var value = ByteBuffer.allocate(RECORD_BYTES);
        new Random(1).nextBytes(value.array());
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            // Records without a value open the connections before the clock starts.
            for (var info : producer.partitionsFor(topic)) {
                producer.send(new ProducerRecord<>(topic, info.partition(), null, null)).get();
            }
            long began = System.nanoTime();
            for (int number = 0; number < count; number++) {
                var sent = producer.send(new ProducerRecord<>(topic, value.putInt(0, number).array()));
                if (command.equals("single")) sent.get();
            }
            producer.flush();
            return System.nanoTime() - began;
        }
    }

    private static long read(String servers, String topic, int count) {
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaConsumer<>(Map.of("bootstrap.servers", servers), bytes, bytes)) {
            var partitions = consumer.partitionsFor(topic).stream();
            consumer.assign(partitions.map(info -> new TopicPartition(topic, info.partition())).toList());
            consumer.seekToBeginning(List.of());
            consumer.assignment().forEach(consumer::position);
            var seen = new BitSet(count);
            long began = System.nanoTime();
            for (int missing = 0; missing < count; missing = seen.nextClearBit(missing)) {
                var records = consumer.poll(POLL_TIMEOUT);
                if (records.isEmpty()) throw new IllegalStateException("record " + missing + " is missing");
                for (var record : records) {
                    if (record.value() == null) continue;
                    int number = ByteBuffer.wrap(record.value()).getInt();
                    if (seen.get(number)) throw new IllegalStateException("record " + number + " is there twice");
                    seen.set(number);
                }
            }
            return System.nanoTime() - began;
        }
    }
}
