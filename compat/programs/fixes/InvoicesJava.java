import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.List;
import java.util.Properties;
import java.util.Queue;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes an invoice for each order, with kafka-clients. compat/fixes.py explains the arguments. */
class InvoicesJava {
    record PendingOrder(TopicPartition partition, long offset, Future<?> ack) {}

    String mistake;
    KafkaConsumer<String, String> consumer;
    KafkaProducer<String, String> producer;

    void main(String[] arguments) throws Exception {
        mistake = arguments[0];
        var promise = arguments.length > 1 ? arguments[1] : "at-least-once";
        producer = new KafkaProducer<>(producerSettings(promise), new StringSerializer(), new StringSerializer());
        consumer = new KafkaConsumer<>(consumerSettings(), new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));
        if (promise.equals("exactly-once")) {
            exactlyOnce();
        } else {
            atLeastOnce();
        }
    }

    Properties producerSettings(String promise) {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("acks", mistake.equals("no-acks") ? "0" : "all");
        switch (promise) {
            case "in-order" -> settings.put("enable.idempotence", !mistake.equals("no-idempotence"));
            case "exactly-once" -> settings.put("transactional.id", "billing-" + System.getenv("CHRONIK_INSTANCE"));
        }
        return settings;
    }

    Properties consumerSettings() {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("group.id", "billing");
        settings.put("enable.auto.commit", mistake.equals("early-commit"));
        settings.put("auto.offset.reset", mistake.equals("latest") ? "latest" : "earliest");
        settings.put("isolation.level", mistake.equals("dirty-read") ? "read_uncommitted" : "read_committed");
        return settings;
    }

    void atLeastOnce() throws Exception {
        var pending = new ArrayDeque<PendingOrder>();
        while (true) {
            var orders = consumer.poll(Duration.ofMillis(100));
            for (var partition : orders.partitions()) {
                for (var order : orders.records(partition)) {
                    try {
                        pending.add(new PendingOrder(partition, order.offset(), bill(order)));
                    } catch (IOException error) {
                        System.err.println("the payment failed: " + error);
                        if (!mistake.equals("skipped-record")) {
                            consumer.seek(partition, order.offset());
                            Thread.sleep(Duration.ofSeconds(1));
                            break;
                        }
                    }
                }
            }
            commitFinished(pending);
        }
    }

    void commitFinished(Queue<PendingOrder> pending) throws Exception {
        var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
        while (pending.peek() instanceof PendingOrder(var partition, var offset, var ack)) {
            if (!mistake.equals("unawaited-send")) {
                if (!ack.isDone()) {
                    break;
                }
                ack.get();
            }
            offsets.put(partition, new OffsetAndMetadata(offset + 1));
            pending.remove();
        }
        if (!offsets.isEmpty() && !mistake.equals("early-commit")) {
            consumer.commitSync(offsets);
        }
    }

    void exactlyOnce() throws IOException {
        producer.initTransactions();
        while (true) {
            var orders = consumer.poll(Duration.ofSeconds(1));
            if (orders.isEmpty()) {
                continue;
            }
            producer.beginTransaction();
            for (var order : orders) {
                bill(order);
            }
            if (mistake.equals("offsets-outside")) {
                producer.commitTransaction();
                consumer.commitSync(orders.nextOffsets());
            } else {
                producer.sendOffsetsToTransaction(orders.nextOffsets(), consumer.groupMetadata());
                producer.commitTransaction();
            }
        }
    }

    Future<?> bill(ConsumerRecord<String, String> order) throws IOException {
        charge(order.value());
        return producer.send(new ProducerRecord<>("invoices", order.key(), order.value()));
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
