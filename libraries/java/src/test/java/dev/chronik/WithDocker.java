package dev.chronik;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

/** compat/containers.py runs this test with Docker. */
class WithDocker {
    @Test
    void aContainerReachesTheCluster() throws Exception {
        try (var cluster = Cluster.start(new Options().topics(new Topic("orders")).containers())) {
            String address = cluster.containerBootstrapServers().orElseThrow();
            String image = System.getenv("KCAT_IMAGE");
            var kcat = new ProcessBuilder("docker", "run", "--rm", image, "kcat", "-b", address, "-Ce", "-t", "orders");
            assertEquals(0, kcat.start().waitFor());
        }
    }
}
