import java.util.Map;
import java.util.Scanner;
import java.util.stream.Stream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes each line of its input to three partitions, and prints it after the acks: BOOTSTRAP TOPIC. */
public final class Echo {
    public static void main(String[] words) throws Exception {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", words[0]), text, text)) {
            for (var input = new Scanner(System.in); input.hasNextLine(); ) {
                String line = input.nextLine();
                var records = Stream.of(0, 1, 2).map(index -> new ProducerRecord<>(words[1], index, "" + index, line));
                for (var sent : records.map(producer::send).toList()) sent.get();
                System.out.println(line);
            }
        }
    }
}
