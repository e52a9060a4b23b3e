package dev.chronik;

import java.util.List;
import java.util.stream.Stream;

/** The options of {@link Cluster#start}. Each method returns a copy. Values that are not set come from chronik.toml. */
public final class Options {
    final List<String> flags;
    final List<Topic> topics;

    public Options() {
        this(List.of(), List.of());
    }

    private Options(List<String> flags, List<Topic> topics) {
        this.flags = flags;
        this.topics = topics;
    }

    public Options nodes(int count) {
        return flags("--nodes=" + count);
    }

    /** With "kafka", failovers take as long as in Apache Kafka. */
    public Options like(String broker) {
        return flags("--like=" + broker);
    }

    /** What the nodes run, such as "kafka". */
    public Options engine(String engine) {
        return flags("--engine=" + engine);
    }

    /** A broker setting, with Kafka's name. */
    public Options setting(String key, Object value) {
        return flags("--set=" + key + "=" + value);
    }

    public Options schemaRegistry() {
        return flags("--schema-registry");
    }

    public Options sasl() {
        return flags("--sasl");
    }

    public Options tls() {
        return flags("--tls");
    }

    /** Lets the test's containers connect, at {@link Cluster#containerBootstrapServers}. */
    public Options containers() {
        return flags("--listen-containers");
    }

    public Options topics(Topic... added) {
        return new Options(flags, Stream.concat(topics.stream(), Stream.of(added)).toList());
    }

    /** Any flags of {@code chronik-dev up}. */
    public Options flags(String... added) {
        return new Options(Stream.concat(flags.stream(), Stream.of(added)).toList(), topics);
    }
}
