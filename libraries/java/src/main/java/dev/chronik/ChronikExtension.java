package dev.chronik;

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
 * {@code spring.kafka.bootstrap-servers} while it runs.
 *
 * <p>On a class or in a static field, the tests of the class share one cluster. On a method or in an
 * instance field, each test gets a fresh one.
 */
public final class ChronikExtension extends TypeBasedParameterResolver<Cluster>
        implements TestInstancePreConstructCallback, BeforeAllCallback, BeforeEachCallback,
                AfterEachCallback, AfterAllCallback {
    private static final String PROPERTY = "spring.kafka.bootstrap-servers";

    private record RunningCluster(Cluster cluster, String previousProperty)
            implements ExtensionContext.Store.CloseableResource {
        /** JUnit calls this if the test instance cannot be created, because it then skips {@code afterAll}. */
        @Override
        public void close() {
            System.getProperties().compute(PROPERTY, (key, value) -> previousProperty);
            cluster.close();
        }
    }

    private final String[] flags;

    public ChronikExtension() {
        this(new String[0]);
    }

    /** Takes the flags of {@link Cluster#start}. */
    public ChronikExtension(String... flags) {
        this.flags = flags.clone();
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
        Cluster cluster = Cluster.start(flags);
        return new RunningCluster(cluster, System.setProperty(PROPERTY, cluster.bootstrapServers()));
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
