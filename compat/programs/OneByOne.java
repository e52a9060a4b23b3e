import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends records, each after the last one was acknowledged: TOPIC COUNT IDEMPOTENCE. */
public final class OneByOne {
    public static void main(String[] words) throws Exception {
        String servers = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "enable.idempotence", words[2]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < Integer.parseInt(words[1]); number++) {
                producer.send(new ProducerRecord<>(words[0], 0, null, String.valueOf(number))).get();
                Thread.sleep(20);
            }
        }
    }
}
