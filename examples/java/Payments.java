import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Publishes 250 payments in five seconds. */
public final class Payments {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("client.id", "payments");
        List<Future<?>> deliveries = new ArrayList<>();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < 250; number++) {
                deliveries.add(producer.send(nextPayment(number)));
            }
        }
        // The producer retries for two minutes. If it gave up, get() throws and the service fails.
        for (var delivery : deliveries) delivery.get();
    }

    private static ProducerRecord<String, String> nextPayment(int number) throws InterruptedException {
        Thread.sleep(20); // Stands for the wait for a customer.
        return new ProducerRecord<>("payments", "payment-" + number, "{\"cents\":" + (500 + number) + "}");
    }
}
