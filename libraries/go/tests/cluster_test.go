package tests

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	chronik "chronik-dev/libraries/go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestAProducerSurvivesALeaderKill(t *testing.T) {
	cluster := start(t, chronik.Options{})
	for _, topic := range []string{"orders", "invoices"} {
		_, err := cluster.Command("topic", "create", topic, "--partitions", "1")
		check(t, err)
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.BootstrapServers()...), kgo.MetadataMinAge(100*time.Millisecond))
	check(t, err)
	defer producer.Close()
	produce(t, producer, "1")
	signal(t, cluster.Kill, "leader:orders/0")
	wantState(t, cluster, "degraded")
	produce(t, producer, "2")
	check(t, cluster.Heal())
	wantState(t, cluster, "ready")

	if verdict := wantVerdict(t, cluster, chronik.Checks{Strict: true}, "pass"); verdict.Clients[0].Acked != 2 {
		t.Fatal(verdict.Text)
	}
	checks := chronik.Checks{Expect: []string{"orders -> invoices"}, AllowUnacked: true, Settle: time.Second}
	wantVerdict(t, cluster, checks, "unknown")
}

func TestNoTrafficDoesNotPassAndCloseEndsTheCluster(t *testing.T) {
	cluster := start(t, chronik.Options{Nodes: 1, Like: "kafka"})
	wantVerdict(t, cluster, chronik.Checks{}, "unknown")
	cluster.Close()
	if _, err := cluster.Verdict(chronik.Checks{}); err == nil {
		t.Fatal("the cluster is still running")
	}
}

func TestErrorsHaveAMessageAndHints(t *testing.T) {
	var failure *chronik.Error
	_, err := start(t, chronik.Options{}).Kill("9")
	if !errors.As(err, &failure) || !strings.Contains(failure.Message, "node-9") || len(failure.Hints) == 0 {
		t.Fatal(err)
	}
	if _, err := chronik.Start(chronik.Options{Nodes: 1000}); !errors.As(err, &failure) || failure.Code != "USAGE" {
		t.Fatal(err)
	}
}

func start(t *testing.T, options chronik.Options) *chronik.Cluster {
	t.Helper()
	cluster, err := chronik.Start(options)
	check(t, err)
	t.Cleanup(cluster.Close)
	return cluster
}

func produce(t *testing.T, producer *kgo.Client, key string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	check(t, producer.ProduceSync(ctx, &kgo.Record{Topic: "orders", Key: []byte(key), Value: []byte("order")}).FirstErr())
}

func wantState(t *testing.T, cluster *chronik.Cluster, want string) {
	t.Helper()
	data, err := cluster.Command("status")
	check(t, err)
	var status struct{ State string }
	check(t, json.Unmarshal(data, &status))
	if status.State != want {
		t.Fatalf("want %s, got %s", want, status.State)
	}
}

func wantVerdict(t *testing.T, cluster *chronik.Cluster, checks chronik.Checks, want string) chronik.Verdict {
	t.Helper()
	verdict, err := cluster.Verdict(checks)
	check(t, err)
	if verdict.Verdict != want {
		t.Fatalf("want %s, got:\n%s", want, verdict.Text)
	}
	return verdict
}

func signal(t *testing.T, send func(string) ([]chronik.FaultID, error), node string) chronik.FaultID {
	t.Helper()
	faults, err := send(node)
	check(t, err)
	return faults[0]
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEachFaultHasAMethod(t *testing.T) {
	cluster := start(t, chronik.Options{})
	must := func(fault chronik.FaultID, err error) chronik.FaultID {
		check(t, err)
		return fault
	}
	check(t, cluster.HealFault(signal(t, cluster.Pause, "1")))
	slowDisk := func(selector string) ([]chronik.FaultID, error) { return cluster.SlowDisk(selector, time.Millisecond) }
	check(t, cluster.HealFault(signal(t, slowDisk, "1")))
	check(t, cluster.HealFault(must(cluster.DeliverLate("end-txn", chronik.Requests{}))))
	signal(t, cluster.FillDisk, "1")
	signal(t, cluster.Stop, "3")
	check(t, cluster.DamageDisk("3"))
	check(t, cluster.LoseDisk("3"))
	signal(t, cluster.Pause, "2")
	must(cluster.Partition("1"))
	must(cluster.Slow("client", "1", 5*time.Millisecond))
	must(cluster.ResetConnections("1", "3"))
	must(cluster.LoseResponse("produce", chronik.Requests{}))
	must(cluster.Fail("fetch", "NOT_LEADER_OR_FOLLOWER", chronik.Requests{Topic: "orders", Client: "billing", Count: 2}))
	check(t, cluster.HealFault(must(cluster.Cut("1", "2"))))
	type status struct{ Faults []struct{ Fault string } }
	active := command[status](t, cluster, "status").Faults
	if !slices.Equal(active, []struct{ Fault string }{
		{"disk-full node-1"},
		{"stop node-3"},
		{"pause node-2"},
		{"partition node-1 node-2,node-3"},
		{"slow client node-1 5ms"},
		{"reset node-1 node-3"},
		{"lose-response produce"},
		{"fail fetch NOT_LEADER_OR_FOLLOWER --topic orders --client billing --count 2"},
	}) {
		t.Fatal(active)
	}
	check(t, cluster.Reset())
	if left := command[status](t, cluster, "status").Faults; len(left) != 0 {
		t.Fatal(left)
	}
}
