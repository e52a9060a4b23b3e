package dev.chronik;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/** A chronik-dev cluster. It runs until {@link #close}, or the end of this process. */
public final class Cluster implements AutoCloseable {
    // Longer than the time that the supervisor gives its nodes to stop.
    private static final int STOP_SECONDS = 30;
    private static final ObjectMapper JSON = new ObjectMapper();
    // The garbage collector must not close the pipes of running supervisors.
    private static final Set<Process> SUPERVISORS = ConcurrentHashMap.newKeySet();

    private record LastVerdict(Instant at, List<String> flags) {}

    // It locates the cluster, and some test tools change it.
    private final Map<String, String> environmentAtStart = Map.copyOf(System.getenv());
    private final Map<String, String> env = new HashMap<>();
    private final Deque<Long> ownFaults = new ConcurrentLinkedDeque<>();
    private final String name;
    private final List<Topic> topics;
    // Null if attached.
    private final Process supervisor;
    private final Instant started = Instant.now();
    private volatile LastVerdict lastVerdict = new LastVerdict(Instant.MIN, List.of());

    private Cluster(Options options) {
        topics = new CopyOnWriteArrayList<>(options.topics);
        String[] flags = options.flags.toArray(String[]::new);
        String runs = environmentAtStart.getOrDefault("CHRONIK_RUN_CLUSTERS", "");
        if (runs.isEmpty()) {
            name = "test-" + UUID.randomUUID().toString().substring(24);
            // The supervisor starts a new session, so that it gets no Ctrl-C.
            supervisor = spawn(List.of("up", "--until-stdin-closes", "--ephemeral", "--client-links"), flags);
            SUPERVISORS.add(supervisor);
        } else {
            name = runs.substring(runs.lastIndexOf(' ') + 1);
            supervisor = null;
            // Fails if the cluster lacks an option.
            command(List.of("up", "--dry-run"), flags);
        }
    }

    /** Returns a ready cluster, or attaches to that of an enclosing {@code chronik-dev run}. */
    public static Cluster start(Options options) {
        var cluster = new Cluster(options);
        try {
            cluster.prepare();
            return cluster;
        } catch (RuntimeException error) {
            cluster.close();
            throw error;
        }
    }

    /** Takes the options as flags of {@code chronik-dev up}, such as "--nodes=5" or "--like=kafka". */
    public static Cluster start(String... flags) {
        return start(new Options().flags(flags));
    }

    /** The address for a Kafka client. It works while any node runs. */
    public String bootstrapServers() {
        return env.get("BOOTSTRAP_SERVERS");
    }

    /** The address for a client in a container. It needs {@link Options#containers}. */
    public Optional<String> containerBootstrapServers() {
        return Optional.ofNullable(env.get("CONTAINER_BOOTSTRAP_SERVERS"));
    }

    public Optional<String> schemaRegistryUrl() {
        return Optional.ofNullable(env.get("SCHEMA_REGISTRY_URL"));
    }

    /** A new set of properties for a Java client: the addresses, the security settings and the registry's URL. */
    public Properties clientConfig() {
        var config = new Properties();
        config.setProperty("bootstrap.servers", bootstrapServers());
        schemaRegistryUrl().ifPresent(url -> config.setProperty("schema.registry.url", url));
        String file = env.get("KAFKA_JAVA_CONFIG");
        if (file != null) {
            try (var reader = Files.newBufferedReader(Path.of(file))) {
                config.load(reader);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
        return config;
    }

    /** The variables of {@code chronik-dev env}. */
    public Map<String, String> env() {
        return Map.copyOf(env);
    }

    /** Whether the cluster belongs to an enclosing {@code run}, and is shared with other tests. */
    public boolean isAttached() {
        return supervisor == null;
    }

    /** Sends SIGKILL to nodes, such as "2" or "leader:orders/0". */
    public List<Long> kill(String selector) {
        return injectPerNode("kill", selector);
    }

    /** Stops nodes gracefully. */
    public List<Long> stop(String selector) {
        return injectPerNode("stop", selector);
    }

    /** Sends SIGSTOP to nodes. */
    public List<Long> pause(String selector) {
        return injectPerNode("pause", selector);
    }

    /** Cuts off each group of nodes, such as "leader:orders/0" or "1,2". The other nodes stay together. */
    public long partition(String... groups) {
        return inject(List.of("net", "partition"), groups);
    }

    /** Drops all traffic in one direction. An end selects nodes, or is "client" or "client:NAME". */
    public long cut(String sender, String receiver) {
        return inject(List.of("net", "cut", sender, receiver));
    }

    /** Delays the traffic between two ends, in each direction. */
    public long slow(String one, String other, Duration delay) {
        return inject(List.of("net", "slow", one, other, delay.toMillis() + "ms"));
    }

    /** Resets existing and new connections between two ends. */
    public long resetConnections(String one, String other) {
        return inject(List.of("net", "reset", one, other));
    }

    /** Executes requests such as "produce", and loses their responses; one by default. */
    public long loseResponse(String api, Requests requests) {
        return inject(List.of("net", "lose-response", api), requests.flags());
    }

    /** Answers requests with an error such as "NOT_ENOUGH_REPLICAS". */
    public long fail(String api, String error, Requests requests) {
        return inject(List.of("net", "fail", api, error), requests.flags());
    }

    /** Delivers requests such as "end-txn" after their retries; one by default. */
    public long deliverLate(String api, Requests requests) {
        return inject(List.of("net", "deliver-late", api), requests.flags());
    }

    /** Makes each sync of running nodes take longer. */
    public List<Long> slowDisk(String selector, Duration delay) {
        return injectPerNode("disk", "slow", selector, delay.toMillis() + "ms");
    }

    /** Leaves running nodes no space for records. */
    public List<Long> fillDisk(String selector) {
        return injectPerNode("disk", "fill", selector);
    }

    /** Deletes all data of nodes that are down. */
    public void loseDisk(String selector) {
        command("disk", "lose", selector);
    }

    /** Damages the write-ahead logs of nodes that are down. */
    public void damageDisk(String selector) {
        command("disk", "damage", selector);
    }

    /** Ends the fault whose method has returned this id. */
    public void heal(long fault) {
        try {
            command("heal", Long.toString(fault));
        } catch (ChronikException error) {
            // `run` ends all faults after each of its own.
            if (!(isAttached() && error.code().equals("PRECONDITION"))) throw error;
        }
    }

    /**
     * Ends all faults, and starts the nodes that are down. If attached, it leaves the faults of {@code run} and of
     * other tests.
     */
    public void heal() {
        if (!isAttached()) {
            command("heal");
            return;
        }
        for (Long fault = ownFaults.poll(); fault != null; fault = ownFaults.poll()) {
            heal(fault);
        }
    }

    /** Ends all faults, deletes all topics and groups, and sets up the declared topics again. Fails if attached. */
    public void reset() {
        if (isAttached()) {
            throw new ChronikException(
                    "PRECONDITION",
                    "reset would delete the traffic that `run` checks, and the topics of other tests",
                    List.of("give each test its own topics and groups, and skip reset if the cluster is attached"));
        }
        command("reset");
        topics.forEach(topic -> topic.setUp(this));
    }

    /** Checks the traffic so far, with the flags of {@code chronik-dev verdict}. Returns a failed verdict, too. */
    public Verdict verdict(String... flags) {
        Verdict verdict = runVerdict(List.of("verdict"), flags);
        lastVerdict = new LastVerdict(Instant.now(), List.of(flags));
        return verdict;
    }

    /** Like {@link #evidence(Instant, Path)}, for the time since {@link #start} and the system's temporary directory. */
    public String evidence() {
        return evidence(started, Path.of(System.getProperty("java.io.tmpdir")));
    }

    /**
     * Returns a text for a failed test that began at {@code since}: the faults, the nodes' warnings, and the path of a
     * new HTML report. The report gets its own folder in {@code directory}, and has the flags of the test's last
     * {@link #verdict}. If the evidence cannot be collected, the text says why.
     */
    public String evidence(Instant since, Path directory) {
        try {
            Path folder = Files.createTempDirectory(Files.createDirectories(directory), "chronik-report-");
            return collectEvidence(since, folder.toAbsolutePath().toString());
        } catch (ChronikException error) {
            return "no evidence from chronik-dev: " + error.getMessage().split("\n")[0];
        } catch (IOException | UncheckedIOException error) {
            return "no evidence from chronik-dev: " + error;
        }
    }

    /** Runs any command on this cluster and returns the data of its JSON output. */
    public JsonNode command(String... words) {
        return command(List.of(words));
    }

    /** Stops the cluster and removes its data. If attached, only ends the faults that this object has injected. */
    @Override
    public void close() {
        if (isAttached()) {
            heal();
            return;
        }
        closeStdin(supervisor);
        supervisor.onExit().completeOnTimeout(supervisor, STOP_SECONDS, TimeUnit.SECONDS).join();
        supervisor.destroyForcibly();
        SUPERVISORS.remove(supervisor);
    }

    JsonNode command(List<String> words, String... flags) {
        JsonNode result = data(run(words, flags));
        result.path("fault_ids").forEach(id -> ownFaults.push(id.asLong()));
        return result;
    }

    /** Creates the topics, and does so again after each reset. */
    void addTopics(List<Topic> added) {
        added.forEach(topic -> topic.setUp(this));
        topics.addAll(added);
    }

    private void prepare() {
        // The supervisor prints a line when the cluster is ready.
        if (!isAttached()) data(envelope(supervisor));
        command("env").forEach(variable -> env.put(variable.path("name").asString(), variable.path("value").asString()));
        topics.forEach(topic -> topic.setUp(this));
    }

    private String collectEvidence(Instant since, String folder) {
        LastVerdict last = lastVerdict;
        String[] checks = last.at().isBefore(since) ? new String[0] : last.flags().toArray(String[]::new);
        return runVerdict(List.of("verdict", "--evidence", folder, "--since-ms=" + since.toEpochMilli()), checks).text();
    }

    private Verdict runVerdict(List<String> words, String... flags) {
        JsonNode envelope = run(words, flags);
        return new Verdict(envelope.hasNonNull("data") ? envelope.get("data") : data(envelope));
    }

    private List<Long> injectPerNode(String... words) {
        var faults = new ArrayList<Long>();
        command(words).path("fault_ids").forEach(id -> faults.add(id.asLong()));
        return faults;
    }

    private long inject(List<String> words, String... flags) {
        return command(words, flags).path("id").asLong();
    }

    private JsonNode run(List<String> words, String... flags) {
        Process process = spawn(words, flags);
        closeStdin(process);
        return envelope(process);
    }

    private Process spawn(List<String> words, String... flags) {
        String binary = environmentAtStart.getOrDefault("CHRONIK_BIN", "");
        var all = new ArrayList<>(List.of(binary.isEmpty() ? "chronik-dev" : binary));
        all.addAll(words);
        all.addAll(List.of(flags));
        all.addAll(List.of("--cluster", name, "--json", "-q"));
        var builder = new ProcessBuilder(all).redirectError(ProcessBuilder.Redirect.INHERIT);
        // Unchanged variables keep their bytes, which may not be valid in the JVM's charset.
        builder.environment().entrySet().removeIf(variable -> !environmentAtStart.entrySet().contains(variable));
        environmentAtStart.forEach(builder.environment()::putIfAbsent);
        try {
            return builder.start();
        } catch (IOException error) {
            throw new ChronikException("SYSTEM", error.getMessage(), List.of("install chronik-dev, or set CHRONIK_BIN"));
        }
    }

    private static void closeStdin(Process process) {
        try {
            process.getOutputStream().close();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static JsonNode envelope(Process process) {
        try {
            String line = process.inputReader(StandardCharsets.UTF_8).readLine();
            return JSON.readValue(Objects.toString(line, ""), JsonNode.class);
        } catch (IOException | JacksonException error) {
            throw new ChronikException("SYSTEM", "chronik-dev printed no JSON: " + error.getMessage(), List.of());
        }
    }

    private static JsonNode data(JsonNode envelope) {
        JsonNode error = envelope.path("error");
        if (error.isObject()) {
            var hints = new ArrayList<String>();
            error.path("hints").forEach(hint -> hints.add(hint.asString()));
            throw new ChronikException(error.path("code").asString(), error.path("message").asString(), hints);
        }
        return envelope.path("data");
    }
}
