package dev.chronik;

import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.api.TestInstance.Lifecycle;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.TestInstanceFactoryContext;
import org.junit.jupiter.api.extension.TestInstancePreConstructCallback;
import org.junit.jupiter.api.extension.support.TypeBasedParameterResolver;

/**
 * Starts a {@link Cluster}, passes it to parameters of that type, and sets the system property
 * {@code spring.kafka.bootstrap-servers} while it runs. The rest of {@link Cluster#clientConfig} goes to
 * {@code spring.kafka.properties.*}.
 *
 * <p>On a class or in a static field, the tests of the class share one cluster. On a method or in an
 * instance field, each test gets a fresh one. Under {@code chronik-dev run}, all share its cluster.
 */
public final class ChronikExtension extends TypeBasedParameterResolver<Cluster>
        implements TestInstancePreConstructCallback, BeforeAllCallback, BeforeEachCallback,
                AfterEachCallback, AfterAllCallback {
    private record RunningCluster(Cluster cluster, Map<String, String> previousProperties)
            implements ExtensionContext.Store.CloseableResource {
        /** JUnit calls this if the test instance cannot be created, because it then skips {@code afterAll}. */
        @Override
        public void close() {
            previousProperties.forEach((name, old) -> System.getProperties().compute(name, (key, value) -> old));
            cluster.close();
        }
    }

    private final Options options;

    public ChronikExtension() {
        this(new Options());
    }

    /** Takes the flags of {@link Cluster#start}. */
    public ChronikExtension(String... flags) {
        this(new Options().flags(flags));
    }

    public ChronikExtension(Options options) {
        this.options = options;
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
    }

    @Override
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return startIfAbsent(context);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        stop(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        stop(context);
    }

    private Cluster startIfAbsent(ExtensionContext context) {
        return store(context).getOrComputeIfAbsent(this, key -> start(), RunningCluster.class).cluster();
    }

    private RunningCluster start() {
        Cluster cluster = Cluster.start(options);
        var previous = new HashMap<String, String>();
        cluster.clientConfig().forEach((key, value) -> {
            String name = springProperty(key.toString());
            previous.put(name, System.setProperty(name, value.toString()));
        });
        return new RunningCluster(cluster, previous);
    }

    private static String springProperty(String key) {
        return key.equals("bootstrap.servers") ? "spring.kafka.bootstrap-servers" : "spring.kafka.properties." + key;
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
