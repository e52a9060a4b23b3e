package tests

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	chronik "chronik-dev/libraries/go"
)

func TestEvidenceHasTheFaultsAndRulesOfOneTest(t *testing.T) {
	cluster := start(t, chronik.Options{Topics: []chronik.Topic{{Name: "orders"}, {Name: "invoices"}}})
	_, err := cluster.Command("produce", "orders", "--count=1", "--key=1")
	check(t, err)
	signal(t, cluster.Kill, "1")
	check(t, cluster.Heal())
	wantVerdict(t, cluster, chronik.Checks{Expect: []string{"orders -> invoices"}, Settle: time.Second}, "unknown")
	directory := t.TempDir()
	first := cluster.Evidence(chronik.EvidenceOptions{Directory: directory})

	options := chronik.EvidenceOptions{Since: time.Now(), Directory: directory}
	signal(t, cluster.Kill, "2")
	second := cluster.Evidence(options)
	cluster.Close()

	wantText(t, first, "kill node-1")
	wantText(t, readReport(t, first), "invoices")
	wantText(t, cluster.Evidence(options), "no evidence from chronik-dev")
	wantText(t, second, "kill node-2, still active")
	if strings.Contains(second, "kill node-1") || strings.Contains(readReport(t, second), "invoices") {
		t.Errorf("the evidence has the fault or the rule of the first test:\n%s", second)
	}
}

func readReport(t *testing.T, evidence string) string {
	t.Helper()
	page, err := os.ReadFile(regexp.MustCompile(`\S+/report\.html`).FindString(evidence))
	check(t, err)
	return string(page)
}

func wantText(t *testing.T, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Errorf("%q is not in:\n%s", want, text)
	}
}
