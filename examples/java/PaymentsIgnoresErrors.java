import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Publishes 250 payments in five seconds. */
public final class PaymentsIgnoresErrors {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("client.id", "payments");
        settings.put("retries", "0"); // Leaves every error to the caller of send().
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < 250; number++) {
                // MISTAKE: send() reports a failed delivery in its result, which is ignored here.
                producer.send(nextPayment(number));
            }
        }
    }

    private static ProducerRecord<String, String> nextPayment(int number) throws InterruptedException {
        Thread.sleep(20); // Stands for the wait for a customer.
        return new ProducerRecord<>("payments", "payment-" + number, "{\"cents\":" + (500 + number) + "}");
    }
}
