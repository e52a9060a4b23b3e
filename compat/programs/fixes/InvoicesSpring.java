import java.io.IOException;
import java.net.URI;
import java.util.HashMap;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.util.backoff.FixedBackOff;

/** Writes an invoice for each order, with Spring Boot. compat/fixes.py explains the arguments. */
@EnableAutoConfiguration
class InvoicesSpring {
    static String mistake;
    final KafkaTemplate<String, String> template;

    InvoicesSpring(KafkaTemplate<String, String> template) {
        this.template = template;
    }

    static void main(String[] arguments) {
        mistake = arguments[0];
        var settings = new HashMap<String, Object>();
        settings.put("spring.kafka.bootstrap-servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("spring.kafka.listener.ack-mode", "manual_immediate");
        settings.put("spring.kafka.producer.acks", mistake.equals("no-acks") ? "0" : "all");
        // Only this timeout ends the transaction of a killed instance, and until then the group gets no offsets.
        settings.put("spring.kafka.producer.properties.transaction.timeout.ms", "10000");
        if (!mistake.equals("latest")) {
            settings.put("spring.kafka.consumer.auto-offset-reset", "earliest");
        }
        if (!mistake.equals("dirty-read")) {
            settings.put("spring.kafka.consumer.isolation-level", "read_committed");
        }
        if (List.of(arguments).contains("exactly-once") && !mistake.equals("no-transaction")) {
            settings.put("spring.kafka.producer.transaction-id-prefix", "billing-${CHRONIK_INSTANCE}-");
        }
        var application = new SpringApplication(InvoicesSpring.class);
        application.setDefaultProperties(settings);
        application.run();
    }

    @Bean
    static DefaultErrorHandler errorHandler() {
        if (mistake.equals("skipped-record")) {
            return new DefaultErrorHandler();
        }
        return new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
    }

    @KafkaListener(topics = "orders", groupId = "billing")
    void receive(ConsumerRecord<String, String> order, Acknowledgment acknowledgment) throws IOException {
        if (mistake.equals("early-commit")) {
            acknowledgment.acknowledge();
            bill(order);
        } else {
            bill(order);
            acknowledgment.acknowledge();
        }
    }

    void bill(ConsumerRecord<String, String> order) throws IOException {
        charge(order.value());
        var ack = template.send("invoices", order.key(), order.value());
        if (!mistake.equals("unawaited-send")) {
            ack.join();
        }
    }

    void charge(String order) throws IOException {
        if (System.getenv("PAYMENTS_URL") instanceof String url) {
            var post = URI.create(url).toURL().openConnection();
            post.setDoOutput(true);
            post.getOutputStream().write(order.getBytes());
            // This throws if the status is an error.
            post.getInputStream().close();
        }
    }
}
