package compat;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.chronik.ChronikExtension;
import dev.chronik.Cluster;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.platform.console.ConsoleLauncher;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.KafkaTemplate;

/** A Spring Boot test whose context is created before {@code beforeAll}. */
@SpringBootTest
@ExtendWith(ChronikExtension.class)
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
public class Spring {
    @SpringBootConfiguration
    @EnableAutoConfiguration
    static class Application {}

    @Autowired KafkaTemplate<String, String> kafka;

    @Test
    void theApplicationUsesTheClusterOfTheExtension(Cluster cluster) throws Exception {
        kafka.send("orders", "order").get();
        assertEquals(1, cluster.command("consume", "orders", "--from-beginning").get("count").asInt());
    }

    public static void main(String[] arguments) {
        ConsoleLauncher.main(
                "execute", "--fail-if-no-tests",
                "--select-class", Spring.class.getName(),
                "--select-class", SharedCluster.Orders.class.getName(),
                "--select-class", SharedCluster.Invoices.class.getName());
    }
}
