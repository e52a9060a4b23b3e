package dev.chronik;

import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Assumptions;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Tests that fail on purpose. {@link EvidenceTest} runs them, and checks their output. */
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
class Failing {
    @RegisterExtension
    static final ChronikExtension CHRONIK =
            new ChronikExtension(new Options().topics(new Topic("orders"), new Topic("invoices")));

    @AfterEach
    void heal(Cluster cluster, TestInfo test) {
        cluster.heal();
        if (test.getDisplayName().equals("teardown()")) fail("no invoice");
    }

    @Test
    @Order(1)
    void passes(Cluster cluster) {
        cluster.kill("1");
    }

    @Test
    @Order(2)
    void isAborted() {
        Assumptions.abort();
    }

    @Test
    @Order(3)
    void verdict(Cluster cluster) {
        cluster.command("produce", "orders", "--count=1", "--key=1");
        Verdict verdict = cluster.verdict("--expect", "orders -> invoices", "--settle", "1s");
        assertTrue(verdict.passed(), "no invoice");
    }

    @Test
    @Order(4)
    void faults(Cluster cluster) {
        cluster.kill("2");
        fail("no invoice");
    }

    @Test
    @Order(5)
    void teardown() {}

    @Test
    @Order(6)
    void closed(Cluster cluster) {
        cluster.close();
        fail("no invoice");
    }
}
