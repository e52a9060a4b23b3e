import java.io.BufferedReader;
import java.io.File;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;

/** kafka-clients, from 2.8 on. */
public final class Java {
    private static final Properties SETTINGS = new Properties();

    public static void main(String[] words) throws Exception {
        SETTINGS.put("bootstrap.servers", words[0]);
        SETTINGS.put("enable.idempotence", "true");
        SETTINGS.put("acks", "all");
        SETTINGS.put("auto.offset.reset", "earliest");
        SETTINGS.put("enable.auto.commit", "false");
        SETTINGS.put("isolation.level", "read_committed");
        for (String side : List.of("key", "value")) {
            SETTINGS.put(side + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
            SETTINGS.put(side + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        }
        SETTINGS.put("group.protocol", System.getenv().getOrDefault("GROUP_PROTOCOL", "classic"));
        SETTINGS.load(new FileReader(System.getenv().getOrDefault("KAFKA_JAVA_CONFIG", "/dev/null")));
        switch (words[1]) {
            case "share": share(words[2], words[3], words[4]); break;
            case "create": create(Arrays.asList(words).subList(2, words.length)); break;
            case "produce": produce(words[2], words[3]); break;
            case "consume": consume(words[2], words[3], Long.parseLong(words[4])); break;
            case "copy": copy(words[2], words[3], words[4]); break;
            default: throw new IllegalArgumentException(words[1]);
        }
    }

    private static void create(List<String> topics) throws Exception {
        List<NewTopic> wanted = new ArrayList<>();
        for (String topic : topics) wanted.add(new NewTopic(topic, 3, (short) 3));
        try (Admin admin = Admin.create(SETTINGS)) {
            admin.createTopics(wanted).all().get();
        }
    }

    private static void produce(String topic, String codec) throws Exception {
        SETTINGS.put("compression.type", codec);
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(SETTINGS)) {
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                String[] record = line.split("\\|");
                sent.add(producer.send(new ProducerRecord<>(topic, record[0], record[1])));
            }
            for (Future<RecordMetadata> record : sent) record.get();
        }
    }

    private static void consume(String topic, String group, long count) {
        try (KafkaConsumer<String, String> consumer = consumer(topic, group)) {
            for (long left = count; left > 0; ) {
                StringBuilder read = new StringBuilder();
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    if (left-- <= 0) break;
                    read.append(record.partition()).append('|').append(record.offset()).append('|');
                    read.append(record.key()).append('|').append(record.value()).append('\n');
                }
                System.out.print(read);
            }
            consumer.commitSync();
        }
    }

    private static void share(String topic, String group, String locks) throws Exception {
        SETTINGS.put("group.id", group);
        SETTINGS.put("enable.auto.commit", "true");
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(SETTINGS)) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    for (TopicPartition one : partitions) {
                        if (!new File(locks, "" + one.partition()).mkdir()) throw new IllegalStateException(one + " has an owner");
                    }
                }

                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                    for (TopicPartition one : partitions) new File(locks, "" + one.partition()).delete();
                }
            });
            while (System.in.available() == 0) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> System.out.println(record.value()));
            }
        }
    }

    private static KafkaConsumer<String, String> consumer(String topic, String group) {
        SETTINGS.put("group.id", group);
        KafkaConsumer<String, String> consumer = new KafkaConsumer<>(SETTINGS);
        consumer.subscribe(Collections.singleton(topic));
        return consumer;
    }

    /** Copies in transactions until it is terminated. Every tenth one is aborted first, then repeated. */
    private static void copy(String source, String target, String group) {
        KafkaConsumer<String, String> consumer = consumer(source, group);
        KafkaProducer<String, String> producer = transactional(group);
        for (int transactions = 1; ; ) {
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
            if (records.isEmpty()) continue;
            try {
                copyBatch(producer, consumer, records, target);
                if (transactions++ % 10 != 0) {
                    producer.commitTransaction();
                    continue;
                }
                producer.abortTransaction();
            } catch (KafkaException error) {
                System.err.println(error);
                producer.close(Duration.ZERO);
                producer = transactional(group);
            }
            rewind(consumer);
        }
    }

    private static KafkaProducer<String, String> transactional(String name) {
        SETTINGS.put("transactional.id", name);
        KafkaProducer<String, String> producer = new KafkaProducer<>(SETTINGS);
        producer.initTransactions();
        return producer;
    }

    private static void copyBatch(
            KafkaProducer<String, String> producer,
            KafkaConsumer<String, String> consumer,
            ConsumerRecords<String, String> records,
            String target) {
        producer.beginTransaction();
        Map<TopicPartition, OffsetAndMetadata> ends = new HashMap<>();
        for (ConsumerRecord<String, String> record : records) {
            producer.send(new ProducerRecord<>(target, record.key(), record.value()));
            ends.put(
                new TopicPartition(record.topic(), record.partition()),
                new OffsetAndMetadata(record.offset() + 1));
        }
        producer.sendOffsetsToTransaction(ends, consumer.groupMetadata());
    }

    /** Reads again from the last committed transaction. */
    private static void rewind(KafkaConsumer<String, String> consumer) {
        Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(consumer.assignment());
        committed.forEach((partition, offset) -> consumer.seek(partition, offset == null ? 0 : offset.offset()));
    }
}
