package dev.chronik;

import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.TestInstance.Lifecycle;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.AfterTestExecutionCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.TestInstanceFactoryContext;
import org.junit.jupiter.api.extension.TestInstancePreConstructCallback;
import org.junit.jupiter.api.extension.support.TypeBasedParameterResolver;
import org.opentest4j.TestAbortedException;

/**
 * Starts a {@link Cluster}, and passes it to parameters of that type. While it runs, the system properties
 * {@code spring.kafka.bootstrap-servers} and {@code spring.embedded.kafka.brokers} have its address. The rest of
 * {@link Cluster#clientConfig} goes to {@code spring.kafka.properties.*}.
 *
 * <p>On a class or in a static field, the tests of the class share one cluster. On a method or in an
 * instance field, each test gets a fresh one. With {@link #shared}, all classes share one. Under
 * {@code chronik-dev run}, all tests share its cluster.
 *
 * <p>After a failed test, it prints the cluster's {@link Cluster#evidence evidence} to {@code System.err}.
 */
public final class ChronikExtension extends TypeBasedParameterResolver<Cluster>
        implements TestInstancePreConstructCallback, BeforeAllCallback, BeforeEachCallback,
                AfterTestExecutionCallback, AfterEachCallback, AfterAllCallback {
    private record RunningCluster(Cluster cluster, Map<String, String> previousProperties, Scope scope)
            implements ExtensionContext.Store.CloseableResource {
        /** JUnit calls this if the test instance cannot be created, because it then skips {@code afterAll}. */
        @Override
        public void close() {
            if (scope == Scope.WHOLE_RUN) return;
            previousProperties.forEach((name, old) -> System.getProperties().compute(name, (key, value) -> old));
            cluster.close();
        }
    }

    /** The key of the time at which a test began. It is removed once the evidence is printed. */
    private record TestStart(ChronikExtension extension) {}

    private enum Scope { CLASS_OR_METHOD, WHOLE_RUN }

    // It ends with the JVM, because Spring closes its cached contexts, and their clients, only then.
    private static Cluster sharedCluster;
    private static Set<String> sharedFlags;

    private final Scope scope;
    private final Options options;

    public ChronikExtension() {
        this(new Options());
    }

    /** Takes the flags of {@link Cluster#start}. */
    public ChronikExtension(String... flags) {
        this(new Options().flags(flags));
    }

    public ChronikExtension(Options options) {
        this(options, Scope.CLASS_OR_METHOD);
    }

    private ChronikExtension(Options options, Scope scope) {
        this.options = options;
        this.scope = scope;
    }

    /** Uses one cluster for all test classes of this JVM, so that Spring can reuse its context. */
    public static ChronikExtension shared() {
        return shared(new Options());
    }

    /** Like {@link #shared()}. Each class may add topics, but all classes must have the same other options. */
    public static ChronikExtension shared(Options options) {
        return new ChronikExtension(options, Scope.WHOLE_RUN);
    }

    /** With one instance for all tests, Spring creates its context before {@code beforeAll}. */
    @Override
    public void preConstructTestInstance(TestInstanceFactoryContext factory, ExtensionContext context) {
        if (context.getTestInstanceLifecycle().orElse(null) == Lifecycle.PER_CLASS) {
            startIfAbsent(context);
        }
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        startIfAbsent(context);
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        startIfAbsent(context);
        store(context).put(new TestStart(this), Instant.now());
    }

    @Override
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return startIfAbsent(context);
    }

    /** This runs before the {@code @AfterEach} methods, which may heal or reset the cluster. */
    @Override
    public void afterTestExecution(ExtensionContext context) {
        printEvidenceIfFailed(context);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        // For a failure in a @BeforeEach or @AfterEach method.
        printEvidenceIfFailed(context);
        stop(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        stop(context);
    }

    private void printEvidenceIfFailed(ExtensionContext context) {
        Throwable failure = context.getExecutionException().orElse(null);
        if (failure == null || failure instanceof TestAbortedException) return;
        Instant since = store(context).remove(new TestStart(this), Instant.class);
        if (since == null) return;
        Cluster cluster = store(context).get(this, RunningCluster.class).cluster();
        String testClass = context.getRequiredTestClass().getSimpleName();
        String heading = "chronik-dev: %s > %s failed%n".formatted(testClass, context.getDisplayName());
        try {
            // The directory of a test has parentheses in its name, so its path cannot be pasted into a shell.
            context.getRoot().publishDirectory("chronik", directory -> {
                System.err.println(heading + cluster.evidence(since, directory));
            });
        } catch (RuntimeException error) {
            System.err.println(heading + "no evidence from chronik-dev: " + error);
        }
    }

    private Cluster startIfAbsent(ExtensionContext context) {
        return store(context).getOrComputeIfAbsent(this, key -> start(), RunningCluster.class).cluster();
    }

    private RunningCluster start() {
        Cluster cluster = scope == Scope.WHOLE_RUN ? startOrJoinShared(options) : Cluster.start(options);
        var previous = new HashMap<String, String>();
        springProperties(cluster).forEach((name, value) -> previous.put(name, System.setProperty(name, value)));
        return new RunningCluster(cluster, previous, scope);
    }

    private static synchronized Cluster startOrJoinShared(Options options) {
        Set<String> flags = Set.copyOf(options.flags);
        if (sharedCluster == null) {
            sharedCluster = Cluster.start(options);
            sharedFlags = flags;
        } else if (flags.equals(sharedFlags)) {
            sharedCluster.addTopics(options.topics);
        } else {
            String message = "the shared cluster has the options " + sharedFlags + ", but this class asks for " + flags;
            throw new ChronikException("USAGE", message, List.of("give all classes the same options, or put them into chronik.toml"));
        }
        return sharedCluster;
    }

    private static Map<String, String> springProperties(Cluster cluster) {
        var properties = new HashMap<String, String>();
        cluster.clientConfig().forEach((key, value) -> properties.put("spring.kafka.properties." + key, value.toString()));
        properties.remove("spring.kafka.properties.bootstrap.servers");
        properties.put("spring.kafka.bootstrap-servers", cluster.bootstrapServers());
        properties.put("spring.embedded.kafka.brokers", cluster.bootstrapServers());
        return properties;
    }

    private void stop(ExtensionContext context) {
        // `remove` ignores enclosing contexts, so a test does not stop the cluster of its class.
        RunningCluster running = store(context).remove(this, RunningCluster.class);
        if (running != null) {
            running.close();
        }
    }

    private static ExtensionContext.Store store(ExtensionContext context) {
        return context.getStore(ExtensionContext.Namespace.create(ChronikExtension.class));
    }
}
