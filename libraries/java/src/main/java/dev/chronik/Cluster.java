package dev.chronik;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/** A chronik-dev cluster. It runs until {@link #close}, or the end of this process. */
public final class Cluster implements AutoCloseable {
    // Longer than the time that the supervisor gives its nodes to stop.
    private static final int STOP_SECONDS = 30;
    private static final ObjectMapper JSON = new ObjectMapper();

    private final String name = "test-" + UUID.randomUUID().toString().substring(24);
    private final Process supervisor;
    private final String bootstrapServers;

    private Cluster(String... flags) {
        supervisor = spawn(List.of("up", "--until-stdin-closes", "--ephemeral", "--client-links"), flags);
        try {
            bootstrapServers = data(envelope(supervisor)).path("bootstrap").asText();
        } catch (RuntimeException error) {
            close();
            throw error;
        }
    }

    /** Returns a ready cluster. Takes flags of {@code chronik-dev up}, such as "--nodes=5" or "--like=kafka". */
    public static Cluster start(String... flags) {
        return new Cluster(flags);
    }

    /** Addresses, separated by commas. */
    public String bootstrapServers() {
        return bootstrapServers;
    }

    /** Sends SIGKILL to nodes, such as "2" or "leader:orders/0". */
    public List<Long> kill(String selector) {
        return signal("kill", selector);
    }

    /** Stops nodes gracefully. */
    public List<Long> stop(String selector) {
        return signal("stop", selector);
    }

    /** Sends SIGSTOP to nodes. */
    public List<Long> pause(String selector) {
        return signal("pause", selector);
    }

    /** Separates groups of nodes, such as "1" and "2,3". */
    public long partition(String... groups) {
        return inject(List.of("net", "partition"), groups);
    }

    /** Drops all traffic in one direction. An end is a node, "client", or "client:NAME". */
    public long cut(String sender, String receiver) {
        return inject(List.of("net", "cut", sender + ".." + receiver));
    }

    /** Delays the traffic between two ends, in each direction. */
    public long slow(String one, String other, Duration delay) {
        return inject(List.of("net", "slow", one + "=" + other, delay.toMillis() + "ms"));
    }

    /** Resets existing and new connections between two ends. */
    public long resetConnections(String one, String other) {
        return inject(List.of("net", "reset", one + "=" + other));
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

    /** Makes each sync of a running node take longer. */
    public long slowDisk(String selector, Duration delay) {
        return inject(List.of("disk", "slow", selector, delay.toMillis() + "ms"));
    }

    /** Leaves a running node no space for records. */
    public long fillDisk(String selector) {
        return inject(List.of("disk", "fill", selector));
    }

    /** Deletes all data of a node that is down. */
    public void loseDisk(String selector) {
        command("disk", "lose", selector);
    }

    /** Damages the write-ahead log of a node that is down. */
    public void damageDisk(String selector) {
        command("disk", "damage", selector);
    }

    /** Ends the fault whose method has returned this id. */
    public void heal(long fault) {
        command("heal", Long.toString(fault));
    }

    /** Ends all faults, and starts the nodes that are down. */
    public void heal() {
        command("heal");
    }

    /** Ends all faults, deletes all topics and groups, and sets up the topics of chronik.toml again. */
    public void reset() {
        command("reset");
    }

    /** Checks the traffic so far, with the flags of {@code chronik-dev verdict}. Returns a failed verdict, too. */
    public Verdict verdict(String... flags) {
        JsonNode envelope = run(List.of("verdict"), flags);
        return new Verdict(envelope.hasNonNull("data") ? envelope.get("data") : data(envelope));
    }

    /** Runs any command on this cluster and returns the data of its JSON output. */
    public JsonNode command(String... words) {
        return data(run(List.of(words)));
    }

    /** Stops the cluster and removes its data. */
    @Override
    public void close() {
        closeStdin(supervisor);
        supervisor.onExit().completeOnTimeout(supervisor, STOP_SECONDS, TimeUnit.SECONDS).join();
        supervisor.destroyForcibly();
    }

    private List<Long> signal(String action, String selector) {
        var faults = new ArrayList<Long>();
        command(action, selector).path("fault_ids").forEach(id -> faults.add(id.asLong()));
        return faults;
    }

    private long inject(List<String> words, String... flags) {
        return data(run(words, flags)).path("id").asLong();
    }

    private JsonNode run(List<String> words, String... flags) {
        Process process = spawn(words, flags);
        closeStdin(process);
        return envelope(process);
    }

    private Process spawn(List<String> words, String... flags) {
        String binary = System.getenv().getOrDefault("CHRONIK_BIN", "");
        var all = new ArrayList<>(List.of(binary.isEmpty() ? "chronik-dev" : binary));
        all.addAll(words);
        all.addAll(List.of(flags));
        all.addAll(List.of("--cluster", name, "--json", "-q"));
        try {
            return new ProcessBuilder(all).redirectError(ProcessBuilder.Redirect.INHERIT).start();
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
        } catch (IOException error) {
            throw new ChronikException("SYSTEM", "chronik-dev printed no JSON: " + error.getMessage(), List.of());
        }
    }

    private static JsonNode data(JsonNode envelope) {
        JsonNode error = envelope.path("error");
        if (error.isObject()) {
            var hints = new ArrayList<String>();
            error.path("hints").forEach(hint -> hints.add(hint.asText()));
            throw new ChronikException(error.path("code").asText(), error.path("message").asText(), hints);
        }
        return envelope.path("data");
    }
}
