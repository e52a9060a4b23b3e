package compat;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.chronik.ChronikExtension;
import dev.chronik.Cluster;
import dev.chronik.Options;
import dev.chronik.Topic;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.core.KafkaTemplate;

/** The recipe of docs/test-setups.md for {@code @EmbeddedKafka}: two test classes with one cluster and one context. */
@SpringBootTest(classes = SharedCluster.Application.class, properties = "shop.brokers=${spring.embedded.kafka.brokers}")
abstract class SharedCluster {
    static final AtomicInteger CONTEXTS = new AtomicInteger();

    @Configuration
    @EnableAutoConfiguration
    static class Application {
        Application() {
            CONTEXTS.incrementAndGet();
        }
    }

    @Autowired KafkaTemplate<String, String> kafka;

    @Value("${shop.brokers}")
    String brokers;

    void check(Cluster cluster, String topic) throws Exception {
        assertEquals(cluster.bootstrapServers(), brokers);
        assertEquals(2, kafka.partitionsFor(topic).size());
        kafka.send(topic, "record").get();
        assertEquals(1, cluster.command("consume", topic, "--from-beginning").get("count").asInt());
        assertEquals(1, CONTEXTS.get());
    }

    static class Orders extends SharedCluster {
        @RegisterExtension
        static final ChronikExtension KAFKA = ChronikExtension.shared(new Options().topics(new Topic("orders").partitions(2)));

        @Test
        void usesTheSharedCluster(Cluster cluster) throws Exception {
            check(cluster, "orders");
        }
    }

    static class Invoices extends SharedCluster {
        @RegisterExtension
        static final ChronikExtension KAFKA = ChronikExtension.shared(new Options().topics(new Topic("invoices").partitions(2)));

        @Test
        void usesTheSharedCluster(Cluster cluster) throws Exception {
            check(cluster, "invoices");
        }
    }
}
