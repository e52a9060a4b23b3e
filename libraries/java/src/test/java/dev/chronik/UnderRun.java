package dev.chronik;

import static org.junit.jupiter.api.Assertions.*;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.function.Executable;

/** compat/libraries.py runs this test under {@code chronik-dev run}. */
class UnderRun {
    static final Options ORDERS =
            new Options().topics(new Topic("orders").partitions(2).replicationFactor(3).config("retention.ms", -1));

    @RegisterExtension
    static final ChronikExtension CHRONIK = new ChronikExtension(ORDERS);

    @Test
    void testsShareTheClusterOfRun(Cluster cluster) {
        cluster.command("produce", "orders", "--count", "10");
        Duration delay = Duration.ofMillis(1);
        long foreign = cluster.slow("client", "1", delay);
        try (Cluster other = Cluster.start(ORDERS.nodes(3))) {
            cluster.heal(other.slow("client", "2", delay));
            other.slow("client", "3", delay);
            other.command("kill", "3");
            assertFails("reset would delete", other::reset);
        }
        assertEquals(List.of(Long.toString(foreign)), cluster.command("status").path("faults").findValuesAsString("id"));
        cluster.heal();
        assertFails("nodes", () -> Cluster.start(ORDERS.nodes(5)));
        Options larger = new Options().topics(new Topic("orders").partitions(5));
        assertFails("exists without --partitions=5", () -> Cluster.start(larger));
    }

    static void assertFails(String expected, Executable call) {
        String message = assertThrows(ChronikException.class, call).getMessage();
        assertTrue(message.contains(expected), message);
    }
}
