import java.time.Duration;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** For each line of its input, reads a topic with default settings and prints the seconds: BOOTSTRAP TOPIC COUNT. */
public final class ReadAll {
    private static final Duration LONGEST_STALL = Duration.ofSeconds(60);

    public static void main(String[] words) {
        for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            System.out.println(secondsToRead(words[0], words[1], Long.parseLong(words[2])));
        }
    }

    private static double secondsToRead(String servers, String topic, long count) {
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaConsumer<>(Map.of("bootstrap.servers", servers), bytes, bytes)) {
            var partitions = consumer.partitionsFor(topic).stream();
            consumer.assign(partitions.map(info -> new TopicPartition(topic, info.partition())).toList());
            consumer.seekToBeginning(consumer.assignment());
            long began = System.nanoTime();
            for (long read = 0; read != count; ) {
                var records = consumer.poll(LONGEST_STALL);
                if (records.isEmpty()) {
                    throw new IllegalStateException("read " + read + " of " + count + " records");
                }
                read += records.count();
            }
            return (System.nanoTime() - began) / 1e9;
        }
    }
}
