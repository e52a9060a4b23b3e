package dev.chronik;

import static org.junit.jupiter.api.Assertions.*;

import java.net.URI;
import org.apache.kafka.clients.admin.Admin;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import tools.jackson.databind.JsonNode;

class OptionsTest {
    static final String PROTOCOL = "spring.kafka.properties.security.protocol";

    @RegisterExtension
    final ChronikExtension chronik = new ChronikExtension(new Options()
            .setting("num.partitions", 4)
            .topics(new Topic("orders"))
            .topics(new Topic("prices").partitions(2).replicationFactor(1).config("cleanup.policy", "compact"))
            .schemaRegistry()
            .sasl()
            .tls());

    @Test
    void settingsAndTopicsSurviveAReset(Cluster cluster) {
        for (int round = 0; round < 2; round++) {
            assertEquals(4, cluster.command("topic", "describe", "orders").get("partitions").size());
            JsonNode prices = cluster.command("topic", "describe", "prices");
            assertEquals(2, prices.get("partitions").size());
            assertEquals(1, prices.at("/partitions/0/replicas").size());
            assertTrue(prices.findValuesAsString("value").contains("compact"));
            cluster.reset();
        }
    }

    @Test
    void clientsReachASecureClusterAndItsRegistry(Cluster cluster) throws Exception {
        assertEquals("SASL_SSL", cluster.env().get("KAFKA_SECURITY_PROTOCOL"));
        assertEquals("SASL_SSL", System.getProperty(PROTOCOL));
        try (var admin = Admin.create(cluster.clientConfig())) {
            assertTrue(admin.listTopics().names().get().contains("orders"));
        }
        try (var subjects = URI.create(cluster.schemaRegistryUrl().orElseThrow() + "/subjects").toURL().openStream()) {
            assertEquals("[]", new String(subjects.readAllBytes()));
        }
    }

    @AfterAll
    static void thePropertiesAreRestored() {
        assertNull(System.getProperty(PROTOCOL));
    }
}
