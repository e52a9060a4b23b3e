import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes an invoice for each order, with kafka-clients. The argument `transactions` turns transactions on. */
class BillingJava {
    static KafkaConsumer<String, String> consumer;
    static KafkaProducer<String, String> producer;

    public static void main(String[] arguments) throws Exception {
        var hasTransactions = List.of(arguments).contains("transactions");
        var settings = cluster();
        if (hasTransactions) {
            settings.put("transactional.id", "billing-" + System.getenv("CHRONIK_INSTANCE"));
            settings.put("transaction.timeout.ms", "10000");
        }
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        if (hasTransactions) {
            producer.initTransactions();
        }
        consumer = new KafkaConsumer<>(group(), new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));
        while (true) {
            var orders = consumer.poll(Duration.ofSeconds(1));
            if (orders.isEmpty()) {
                continue;
            }
            if (hasTransactions) {
                billInTransaction(orders);
            } else {
                bill(orders);
                commit();
            }
        }
    }

    static Properties cluster() {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        return settings;
    }

    static Properties group() {
        var settings = cluster();
        settings.put("group.id", "billing");
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        settings.put("isolation.level", "read_committed");
        return settings;
    }

    static void bill(ConsumerRecords<String, String> orders) throws Exception {
        var acks = new ArrayList<Future<?>>();
        for (var order : orders) {
            acks.add(producer.send(new ProducerRecord<>("invoices", order.key(), order.value())));
        }
        for (var ack : acks) {
            ack.get();
        }
    }

    static void commit() {
        try {
            consumer.commitSync();
        } catch (CommitFailedException | RebalanceInProgressException error) {
            System.err.println("the commit failed, so some orders may be read again: " + error);
        }
    }

    /** After an error the service exits, and so resumes at the committed offsets. */
    static void billInTransaction(ConsumerRecords<String, String> orders) throws Exception {
        var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
        for (var order : orders) {
            offsets.put(new TopicPartition(order.topic(), order.partition()), new OffsetAndMetadata(order.offset() + 1));
        }
        producer.beginTransaction();
        try {
            bill(orders);
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
        } catch (Exception error) {
            System.err.println("aborting the transaction: " + error);
            producer.abortTransaction();
            throw error;
        }
        producer.commitTransaction();
    }
}
