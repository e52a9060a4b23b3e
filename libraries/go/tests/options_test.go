package tests

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	chronik "chronik-dev/libraries/go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

type config struct{ Name, Value string }

type description struct {
	Partitions []struct{ Replicas []int }
	Configs    []config
}

func TestSettingsAndTopicsSurviveAReset(t *testing.T) {
	cluster := start(t, chronik.Options{
		Settings: map[string]string{"num.partitions": "4"},
		Topics: []chronik.Topic{
			{Name: "orders"},
			{Name: "prices", Partitions: 2, ReplicationFactor: 1, Config: map[string]string{"cleanup.policy": "compact"}},
		},
	})
	for range 2 {
		if orders := command[description](t, cluster, "topic describe orders"); len(orders.Partitions) != 4 {
			t.Fatal(orders)
		}
		prices := command[description](t, cluster, "topic describe prices")
		isCompacted := slices.Contains(prices.Configs, config{"cleanup.policy", "compact"})
		if len(prices.Partitions) != 2 || len(prices.Partitions[0].Replicas) != 1 || !isCompacted {
			t.Fatal(prices)
		}
		check(t, cluster.Reset())
	}
}

func TestClientsReachASecureClusterAndItsRegistry(t *testing.T) {
	topics := []chronik.Topic{{Name: "orders"}}
	cluster := start(t, chronik.Options{Nodes: 1, Topics: topics, SchemaRegistry: true, SASL: true, TLS: true})
	authority, err := os.ReadFile(cluster.Env()["KAFKA_SSL_CA_LOCATION"])
	check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	settings := cluster.ClientConfig()
	producer, err := kgo.NewClient(
		kgo.SeedBrokers(settings["bootstrap.servers"]),
		kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
		kgo.SASL(plain.Auth{User: settings["sasl.username"], Pass: settings["sasl.password"]}.AsMechanism()),
	)
	check(t, err)
	defer producer.Close()
	produce(t, producer, "1")
	response, err := http.Get(cluster.SchemaRegistryURL() + "/subjects")
	check(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatal(response.Status)
	}
}

func TestAContainerReachesTheCluster(t *testing.T) {
	image := os.Getenv("KCAT_IMAGE")
	if image == "" {
		t.Skip("compat/containers.py runs this test with Docker")
	}
	cluster := start(t, chronik.Options{Topics: []chronik.Topic{{Name: "orders"}}, Containers: true})
	address := cluster.ContainerBootstrapServers()
	check(t, exec.Command("docker", "run", "--rm", image, "kcat", "-b", address, "-Ce", "-t", "orders").Run())
}

func TestUnderRun(t *testing.T) {
	if os.Getenv("CHRONIK_RUN_CLUSTERS") == "" {
		t.Skip("compat/libraries.py runs this test under `chronik-dev run`")
	}
	t.Setenv("XDG_DATA_HOME", "/dev/null")
	orders := chronik.Topic{Name: "orders", Partitions: 2, ReplicationFactor: 3, Config: map[string]string{"retention.ms": "-1"}}
	cluster := start(t, chronik.Options{Topics: []chronik.Topic{orders}})
	other := start(t, chronik.Options{Nodes: 3, Topics: []chronik.Topic{orders}})
	slow := func(owner *chronik.Cluster, node string) chronik.FaultID {
		fault, err := owner.Slow("client", node, time.Millisecond)
		check(t, err)
		return fault
	}
	command[any](t, cluster, "produce orders --count 10")
	foreign := slow(cluster, "1")
	check(t, cluster.HealFault(slow(other, "2")))
	check(t, other.Heal())
	slow(other, "3")
	command[any](t, other, "kill 3")
	wantError(t, other.Reset(), "reset would delete")
	other.Close()
	type fault struct{ ID chronik.FaultID }
	if active := command[struct{ Faults []fault }](t, cluster, "status").Faults; len(active) != 1 || active[0].ID != foreign {
		t.Fatal(active)
	}
	check(t, cluster.Heal())
	_, err := chronik.Start(chronik.Options{Nodes: 5})
	wantError(t, err, "nodes")
	_, err = chronik.Start(chronik.Options{Topics: []chronik.Topic{{Name: "orders", Partitions: 5}}})
	wantError(t, err, "exists without --partitions=5")
}

func command[T any](t *testing.T, cluster *chronik.Cluster, line string) (result T) {
	t.Helper()
	data, err := cluster.Command(strings.Fields(line)...)
	check(t, err)
	check(t, json.Unmarshal(data, &result))
	return result
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("want %q, got %v", want, err)
	}
}
