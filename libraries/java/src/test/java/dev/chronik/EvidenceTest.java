package dev.chronik;

import static org.junit.jupiter.api.Assertions.*;
import static org.junit.platform.engine.discovery.DiscoverySelectors.selectClass;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

class EvidenceTest {
    @TempDir
    static Path reports;

    static final SummaryGeneratingListener RESULTS = new SummaryGeneratingListener();
    static String output;

    @BeforeAll
    static void runTheFailingTests() {
        var request = LauncherDiscoveryRequestBuilder.request()
                .selectors(selectClass(Failing.class))
                .configurationParameter("junit.platform.reporting.output.dir", reports.toString());
        PrintStream original = System.err;
        var captured = new ByteArrayOutputStream();
        System.setErr(new PrintStream(captured, true));
        try {
            LauncherFactory.create().execute(request.build(), RESULTS);
        } finally {
            System.setErr(original);
        }
        output = captured.toString();
    }

    @Test
    void eachFailedTestKeepsItsFailureAndGetsEvidenceOnce() {
        var failures = RESULTS.getSummary().getFailures();
        assertEquals(4, failures.size());
        failures.forEach(failure -> assertContains("no invoice", failure.getException().getMessage()));
        var headings = Pattern.compile("chronik-dev: Failing > (\\w+)").matcher(output).results();
        assertEquals(List.of("verdict", "faults", "teardown", "closed"), headings.map(match -> match.group(1)).toList());
        assertContains("no evidence from chronik-dev", evidence("closed"));
    }

    @Test
    void aSharedClusterShowsTheFaultsOfThisTestBeforeItsTeardown() {
        assertContains("kill node-2, still active", evidence("faults"));
        assertFalse(evidence("faults").contains("kill node-1"), output);
    }

    @Test
    void theReportHasTheRulesOfThisTestOnly() throws IOException {
        assertTrue(report("verdict").contains("invoices"), output);
        assertFalse(report("faults").contains("invoices"), output);
    }

    static String evidence(String test) {
        return output.split("chronik-dev: Failing > " + test)[1].split("chronik-dev: Failing")[0];
    }

    static String report(String test) throws IOException {
        var paths = Pattern.compile(Pattern.quote(reports.toString()) + ".*report\\.html").matcher(evidence(test));
        assertTrue(paths.find(), output);
        return Files.readString(Path.of(paths.group()));
    }

    static void assertContains(String expected, String text) {
        assertTrue(text.contains(expected), text);
    }
}
