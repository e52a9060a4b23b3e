package dev.chronik;

import static org.junit.jupiter.api.Assertions.*;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.RegisterExtension;

class ClusterTest {
    static final String PROPERTY = "spring.kafka.bootstrap-servers";

    @Test
    @ExtendWith(ChronikExtension.class)
    void aProducerSurvivesALeaderKill(Cluster cluster) throws Exception {
        cluster.command("topic", "create", "orders");
        cluster.command("topic", "create", "invoices");
        Map<String, Object> config = Map.of("bootstrap.servers", cluster.bootstrapServers());
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", 0, "1", "order")).get();
            cluster.kill("leader:orders/0");
            assertEquals("degraded", cluster.command("status").get("state").asString());
            producer.send(new ProducerRecord<>("orders", 0, "2", "order")).get();
        }
        cluster.heal();
        assertEquals("ready", cluster.command("status").get("state").asString());

        Verdict verdict = cluster.verdict("--strict");
        assertTrue(verdict.passed(), verdict.text());
        assertEquals(2, verdict.data().at("/clients/0/acked").asInt());
        assertFalse(cluster.verdict("--expect", "orders -> invoices", "--settle", "1s").passed());
    }

    @Nested
    @TestInstance(TestInstance.Lifecycle.PER_CLASS)
    @ExtendWith(ChronikExtension.class)
    class WithOneInstance {
        final String atConstruction = System.getProperty(PROPERTY);

        @Test
        void theClusterStartsBeforeTheInstanceIsCreated(Cluster cluster) {
            assertEquals(cluster.bootstrapServers(), atConstruction);
        }

        @Test
        void resetDeletesTheTopics(Cluster cluster) {
            cluster.command("topic", "create", "orders");
            cluster.reset();
            assertEquals(0, cluster.command("topic", "list").size());
        }
    }

    @Test
    void noTrafficDoesNotPassAndCloseEndsTheCluster() {
        Cluster cluster = Cluster.start("--nodes=1", "--like=kafka");
        assertFalse(cluster.verdict().passed());
        cluster.close();
        assertThrows(ChronikException.class, cluster::verdict);
    }

    @Test
    @ExtendWith(ChronikExtension.class)
    void eachFaultHasAMethod(Cluster cluster) {
        cluster.heal(cluster.pause("1").get(0));
        cluster.heal(cluster.slowDisk("1", Duration.ofMillis(5)).get(0));
        cluster.heal(cluster.deliverLate("end-txn", Requests.ANY));
        cluster.fillDisk("1");
        cluster.stop("3");
        cluster.damageDisk("3");
        cluster.loseDisk("3");
        cluster.pause("2");
        cluster.partition("1");
        cluster.slow("client", "1", Duration.ofMillis(5));
        cluster.resetConnections("1", "3");
        cluster.loseResponse("produce", Requests.ANY);
        cluster.fail("fetch", "NOT_LEADER_OR_FOLLOWER", new Requests("orders", "billing", 2));
        cluster.heal(cluster.cut("1", "2"));
        var expected = List.of(
                "disk-full node-1",
                "stop node-3",
                "pause node-2",
                "partition node-1 node-2,node-3",
                "slow client node-1 5ms",
                "reset node-1 node-3",
                "lose-response produce",
                "fail fetch NOT_LEADER_OR_FOLLOWER --topic orders --client billing --count 2");
        assertEquals(expected, cluster.command("status").path("faults").findValuesAsString("fault"));
    }

    @AfterAll
    static void thePropertyIsRestored() {
        assertNull(System.getProperty(PROPERTY));
    }

    @Nested
    class SharedCluster {
        @RegisterExtension
        static final ChronikExtension CHRONIK = new ChronikExtension("--nodes=1");

        // Spring loads its context right after JUnit has created the test instance.
        final String property = System.getProperty(PROPERTY);

        @Test
        void thePropertyIsSetBeforeSpringReadsIt(Cluster cluster) {
            assertEquals(cluster.command("status").get("bootstrap").asString(), property);
        }

        @Test
        void errorsHaveAMessageAndHints(Cluster cluster) {
            String message = assertThrows(ChronikException.class, () -> cluster.kill("9")).getMessage();
            assertTrue(message.contains("node-9") && message.contains("hint: "), message);
            assertEquals("USAGE", assertThrows(ChronikException.class, () -> Cluster.start("--nodes=0")).code());
        }
    }
}
