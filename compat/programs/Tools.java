import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs the commands of a transcript in one JVM and prints the transcript with their output.
 *
 * <p>A command is a line that begins with "$ ". All other lines are output and are skipped.
 */
public final class Tools {
    private static final Map<String, String> CLASSES = Map.ofEntries(
        Map.entry("kafka-broker-api-versions", "org.apache.kafka.tools.BrokerApiVersionsCommand"),
        Map.entry("kafka-cluster", "org.apache.kafka.tools.ClusterTool"),
        Map.entry("kafka-configs", "kafka.admin.ConfigCommand"),
        Map.entry("kafka-console-consumer", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
        Map.entry("kafka-console-producer", "org.apache.kafka.tools.ConsoleProducer"),
        Map.entry("kafka-consumer-groups", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
        Map.entry("kafka-delete-records", "org.apache.kafka.tools.DeleteRecordsCommand"),
        Map.entry("kafka-features", "org.apache.kafka.tools.FeatureCommand"),
        Map.entry("kafka-get-offsets", "org.apache.kafka.tools.GetOffsetShell"),
        Map.entry("kafka-groups", "org.apache.kafka.tools.GroupsCommand"),
        Map.entry("kafka-leader-election", "org.apache.kafka.tools.LeaderElectionCommand"),
        Map.entry("kafka-log-dirs", "org.apache.kafka.tools.LogDirsCommand"),
        Map.entry("kafka-metadata-quorum", "org.apache.kafka.tools.MetadataQuorumCommand"),
        Map.entry("kafka-reassign-partitions", "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"),
        Map.entry("kafka-topics", "org.apache.kafka.tools.TopicCommand"),
        Map.entry("kafka-transactions", "org.apache.kafka.tools.TransactionsCommand"));
    private static final Pattern WORD = Pattern.compile("'([^']*)'|(\\S+)");
    private static final Duration DEADLINE = Duration.ofSeconds(20);

    private final String bootstrap;
    private final Path files;
    private final ByteArrayOutputStream output = new ByteArrayOutputStream();
    private final Map<String, AutoCloseable> clients = new HashMap<>();
    private String exited;

    private Tools(String bootstrap, Path files) {
        this.bootstrap = bootstrap;
        this.files = files;
    }

    public static void main(String[] arguments) throws Exception {
        PrintStream stdout = System.out;
        Tools tools = new Tools(arguments[0], Files.createTempDirectory("tools"));
        try (Admin admin = Admin.create(tools.settings())) {
            while (admin.describeCluster().nodes().get().size() < 3) Thread.sleep(100);
        }
        Exit.setExitProcedure((status, message) -> tools.exit(status));
        System.setOut(new PrintStream(tools.output, true, StandardCharsets.UTF_8));
        System.setErr(System.out);
        for (String line : Files.readAllLines(Path.of(arguments[1]))) {
            if (line.startsWith("#") || line.isEmpty()) stdout.println(line);
            if (line.startsWith("$ ")) stdout.print(line + "\n" + tools.run(line.substring(2)));
            stdout.flush();
        }
        for (AutoCloseable client : tools.clients.values()) client.close();
        Runtime.getRuntime().halt(0);
    }

    /** Runs "command", or "until 'text' command", which repeats the command until it prints the text. */
    private String run(String command) throws Exception {
        List<String> words = new ArrayList<>();
        Matcher word = WORD.matcher(command);
        while (word.find()) words.add(word.group(1) != null ? word.group(1) : word.group(2));
        if (!words.get(0).equals("until")) return once(words);
        long end = System.nanoTime() + DEADLINE.toNanos();
        String printed;
        do printed = once(words.subList(2, words.size()));
        while (!printed.replaceAll("\\s+", " ").contains(words.get(1)) && System.nanoTime() < end);
        return printed;
    }

    private String once(List<String> words) {
        output.reset();
        exited = null;
        try {
            call(new ArrayList<>(words));
        } catch (InvocationTargetException error) {
            if (exited == null) error.getCause().printStackTrace();
        } catch (Exception error) {
            error.printStackTrace();
        }
        return exited == null ? printed() : exited;
    }

    /** The tool goes on after this exit, so what it has printed until here is kept. */
    private void exit(int status) {
        if (exited == null) exited = printed() + (status == 0 ? "" : "exit " + status + "\n");
        throw new IllegalStateException("exit");
    }

    private String printed() {
        String text = output.toString(StandardCharsets.UTF_8);
        return text.isEmpty() || text.endsWith("\n") ? text : text + "\n";
    }

    private void call(List<String> words) throws Exception {
        String tool = words.remove(0);
        switch (tool) {
            case "file" -> Files.writeString(files.resolve(words.get(0)), words.get(1));
            case "join" -> join(words.get(0), words.get(1));
            case "begin" -> begin(words.get(0), words.get(1));
            case "close" -> clients.remove(words.get(0)).close();
            default -> start(tool, words);
        }
    }

    private void start(String tool, List<String> words) throws Exception {
        int input = words.indexOf("<<<");
        if (input >= 0) {
            String text = words.get(input + 1).replace("\\n", "\n") + "\n";
            System.setIn(new ByteArrayInputStream(text.getBytes(StandardCharsets.UTF_8)));
            words = new ArrayList<>(words.subList(0, input));
        }
        words.replaceAll(word -> word.startsWith("@") ? files.resolve(word.substring(1)).toString() : word);
        words.addAll(tool.equals("kafka-cluster") ? words.size() : 0, List.of("--bootstrap-server", bootstrap));
        Class<?> main = Class.forName(CLASSES.get(tool));
        main.getMethod("main", String[].class).invoke(null, (Object) words.toArray(new String[0]));
    }

    private Properties settings() {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        for (String side : List.of("key", "value")) {
            settings.put(side + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
            settings.put(side + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        }
        return settings;
    }

    /** Keeps a member in a consumer group, until "close GROUP". */
    private void join(String group, String topic) throws IOException {
        Properties settings = settings();
        settings.put("group.id", group);
        settings.put("client.id", "member");
        settings.put("auto.offset.reset", "earliest");
        KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings);
        consumer.subscribe(List.of(topic));
        while (consumer.assignment().isEmpty()) consumer.poll(Duration.ofMillis(100));
        consumer.assignment().forEach(consumer::position);
        consumer.commitSync();
        clients.put(group, consumer);
    }

    /** Leaves a transaction with one record open, until "close ID". */
    private void begin(String id, String topic) throws Exception {
        Properties settings = settings();
        settings.put("transactional.id", id);
        settings.put("max.block.ms", 10000);
        KafkaProducer<String, String> producer = new KafkaProducer<>(settings);
        clients.put(id, producer);
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, 0, "key", "value")).get();
    }
}
