import java.time.Duration;
import java.util.*;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The same as timed_tests.py: BOOTSTRAP. Besides, the line `partitions TOPIC COUNT` creates a topic, and writes a record to
 * each partition.
 */
public record TimedTests(String servers, Admin admin) {
    private static final List<String> VALUES = IntStream.range(0, 10).mapToObj(String::valueOf).toList();
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    private static final class Stopwatch {
        final StringJoiner seconds = new StringJoiner(" ");
        long last = System.nanoTime();

        void endStep() {
            long now = System.nanoTime();
            seconds.add(String.valueOf((now - last) / 1e9));
            last = now;
        }
    }

    public static void main(String[] arguments) throws Exception {
        var tests = new TimedTests(arguments[0], Admin.create(Map.of("bootstrap.servers", arguments[0])));
        var threads = Executors.newCachedThreadPool();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ");
            if (words[0].equals("partitions")) {
                System.out.println(tests.fillPartitions(words[1], Integer.parseInt(words[2])));
                continue;
            }
            var running = Arrays.stream(words).skip(1).map(topic -> threads.submit(() -> tests.run(words[0], topic))).toList();
            for (var test : running) test.get();
            System.out.println(running.get(0).get());
        }
    }

    private String run(String kind, String topic) throws Exception {
        var stopwatch = new Stopwatch();
        create(topic, 1);
        stopwatch.endStep();
        send(kind, topic);
        stopwatch.endStep();
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.id", topic, "auto.offset.reset", "earliest",
            "enable.auto.commit", false, "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            var values = new ArrayList<String>();
            while (!values.equals(VALUES)) {
                var records = consumer.poll(TIMEOUT);
                if (records.isEmpty()) throw new IllegalStateException("read " + values);
                records.forEach(record -> values.add(record.value()));
            }
            stopwatch.endStep();
            consumer.commitSync();
            stopwatch.endStep();
        }
        stopwatch.endStep();
        admin.deleteTopics(List.of(topic)).all().get();
        stopwatch.endStep();
        return stopwatch.seconds.toString();
    }

    private void send(String kind, String topic) throws Exception {
        boolean isTransaction = kind.equals("transaction");
        try (var producer = producer(isTransaction ? Map.of("transactional.id", topic) : Map.of())) {
            if (isTransaction) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            for (String value : VALUES) producer.send(new ProducerRecord<>(topic, value)).get();
            if (isTransaction) producer.commitTransaction();
        }
    }

    private String fillPartitions(String topic, int count) throws Exception {
        var stopwatch = new Stopwatch();
        create(topic, count);
        stopwatch.endStep();
        try (var producer = producer(Map.of())) {
            var sent = IntStream.range(0, count).mapToObj(number -> producer.send(new ProducerRecord<>(topic, number, null, "x")));
            for (var ack : sent.toList()) ack.get();
            stopwatch.endStep();
        }
        return stopwatch.seconds.toString();
    }

    private void create(String topic, int partitions) throws Exception {
        admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 3))).all().get();
    }

    private KafkaProducer<String, String> producer(Map<String, Object> own) {
        var settings = new HashMap<>(own);
        settings.put("bootstrap.servers", servers);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }
}
