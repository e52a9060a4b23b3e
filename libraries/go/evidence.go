package chronik

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"
)

// EvidenceOptions holds the options of Cluster.Evidence.
type EvidenceOptions struct {
	Since     time.Time // when the test began; by default, the time of Start
	Directory string    // the report gets its own folder in it; by default, the system's temporary directory
}

// Evidence returns a text for a failed test: the faults, the nodes' warnings, and the path of a new HTML report.
// The report has the checks of the test's last Verdict. If the evidence cannot be collected, the text says why.
func (c *Cluster) Evidence(options EvidenceOptions) string {
	text, err := c.collectEvidence(cmp.Or(options.Since, c.started), cmp.Or(options.Directory, os.TempDir()))
	if err != nil {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		return "no evidence from chronik-dev: " + reason
	}
	return text
}

func (c *Cluster) collectEvidence(since time.Time, directory string) (string, error) {
	if err := os.MkdirAll(directory, 0o777); err != nil {
		return "", err
	}
	folder, err := os.MkdirTemp(directory, "chronik-report-")
	if err != nil {
		return "", err
	}
	words := c.checksSince(since).words()
	result, err := c.verdict(append(words, "--evidence", folder, fmt.Sprintf("--since-ms=%d", since.UnixMilli()))...)
	return result.Text, err
}

func (c *Cluster) checksSince(since time.Time) Checks {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.lastVerdict.Before(since) {
		return Checks{}
	}
	return c.lastChecks
}
