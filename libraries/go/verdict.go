package chronik

import (
	"fmt"
	"time"
)

// Checks holds the flags of `chronik-dev verdict`.
type Checks struct {
	Expect       []string // rules such as "orders -> invoices"
	Strict       bool
	AllowUnacked bool
	Settle       time.Duration
}

// Verdict is the result of `chronik-dev verdict`. Times that were not measured are nil.
type Verdict struct {
	Verdict string // "pass", "fail" or "unknown"
	Text    string // as the command line prints it
	Clients []struct {
		ClientID      string `json:"client_id"`
		Software      string
		Groups        []string
		Produced      int
		Acked         int
		Consumed      int
		ConsumedAgain int      `json:"consumed_again"`
		OutageMs      *float64 `json:"outage_ms"`
	}
	Findings []struct {
		Severity, Kind, Subject, Message string
		Details                          []string
	}
	Faults []struct {
		Fault      string
		BeganMs    float64  `json:"began_ms"`
		EndedMs    *float64 `json:"ended_ms"`
		ElectionMs *float64 `json:"election_ms"`
	}
	NotVisible []string `json:"not_visible"`
}

// Verdict checks the traffic so far. A failed verdict is not an error.
func (c *Cluster) Verdict(checks Checks) (verdict Verdict, err error) {
	if verdict, err = c.verdict(checks.words()...); err == nil {
		c.mutex.Lock()
		defer c.mutex.Unlock()
		c.lastChecks = checks
		c.lastVerdict = time.Now()
	}
	return verdict, err
}

func (c *Cluster) verdict(words ...string) (verdict Verdict, err error) {
	err = c.run(&verdict, words...)
	if _, failed := err.(*Error); failed && verdict.Verdict != "" {
		return verdict, nil
	}
	return verdict, err
}

func (c Checks) words() []string {
	words := []string{"verdict"}
	for _, rule := range c.Expect {
		words = append(words, "--expect="+rule)
	}
	if c.Strict {
		words = append(words, "--strict")
	}
	if c.AllowUnacked {
		words = append(words, "--allow", "unacked")
	}
	if c.Settle != 0 {
		words = append(words, fmt.Sprintf("--settle=%dms", c.Settle.Milliseconds()))
	}
	return words
}
