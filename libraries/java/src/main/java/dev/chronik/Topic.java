package dev.chronik;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/** Declares a topic. Each method returns a copy. Values that are not set come from the cluster's settings. */
public final class Topic {
    // Longer than the longest fault of `run`.
    private static final Duration SETUP_TIMEOUT = Duration.ofMinutes(1);
    private static final Duration RETRY_INTERVAL = Duration.ofMillis(100);
    // A fault may have ended just after it made an attempt fail.
    private static final int MAX_FAILURES_WITHOUT_FAULT = 3;

    private final String name;
    private final List<String> flags;

    public Topic(String name) {
        this(name, List.of());
    }

    private Topic(String name, List<String> flags) {
        this.name = name;
        this.flags = flags;
    }

    public Topic partitions(int count) {
        return with("--partitions=" + count);
    }

    public Topic replicationFactor(int count) {
        return with("--replication-factor=" + count);
    }

    public Topic config(String key, Object value) {
        return with("--config=" + key + "=" + value);
    }

    /** Retries, because an enclosing {@code run} injects faults at any time. */
    void setUp(Cluster cluster) {
        Instant deadline = Instant.now().plus(SETUP_TIMEOUT);
        int failures = 0;
        while (true) {
            try {
                create(cluster);
                return;
            } catch (ChronikException error) {
                if (cluster.command("status").path("faults").isEmpty()) failures++;
                if (failures == MAX_FAILURES_WITHOUT_FAULT || Instant.now().isAfter(deadline)) throw error;
            }
            LockSupport.parkNanos(RETRY_INTERVAL.toNanos());
        }
    }

    private void create(Cluster cluster) {
        var words = List.of("topic", "create", name, "--if-not-exists");
        if (cluster.command(words, flags.toArray(String[]::new)).at("/topics/0/created").asBoolean()) {
            return;
        }
        var missing = new ArrayList<>(flags);
        missing.removeAll(describe(cluster).flags);
        if (!missing.isEmpty()) {
            throw new ChronikException(
                    "TOPIC_EXISTS",
                    "topic " + name + " exists without " + String.join(" ", missing),
                    List.of("choose another name, or the same options as chronik.toml and the other tests"));
        }
    }

    private Topic describe(Cluster cluster) {
        JsonNode description = cluster.command("topic", "describe", name);
        Topic topic = new Topic(name)
                .partitions(description.path("partitions").size())
                .replicationFactor(description.at("/partitions/0/replicas").size());
        for (JsonNode config : description.path("configs")) {
            topic = topic.config(config.path("name").asString(), config.path("value").asString());
        }
        return topic;
    }

    private Topic with(String flag) {
        return new Topic(name, Stream.concat(flags.stream(), Stream.of(flag)).toList());
    }
}
