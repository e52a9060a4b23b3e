// Package chronik starts a chronik-dev cluster for a test, injects faults, and gets the verdict
// about its clients.
package chronik

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Longer than the time that the supervisor gives its nodes to stop.
const stopTimeout = 30 * time.Second

// It locates the cluster of an enclosing `run`, even after a test has changed HOME.
var initialCLI = newCLI(clusterOfRun())

// The keys are the running clusters. The garbage collector would otherwise close their pipes.
var running sync.Map

// Cluster runs until Close, or the end of this process.
type Cluster struct {
	cli
	topics       []Topic
	env          map[string]string
	clientConfig map[string]string
	supervisor   *exec.Cmd // nil if attached
	stdin        io.Closer
	started      time.Time

	mutex       sync.Mutex
	ownFaults   []FaultID
	lastChecks  Checks
	lastVerdict time.Time
}

// Start returns a ready cluster, or attaches to that of an enclosing `chronik-dev run`.
func Start(options Options) (*Cluster, error) {
	c := &Cluster{topics: slices.Clone(options.Topics), started: time.Now()}
	if err := c.open(options.flags()); err != nil {
		return nil, err
	}
	if err := c.prepare(); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// BootstrapServers returns the cluster's bootstrap address.
func (c *Cluster) BootstrapServers() []string {
	return strings.Split(c.env["BOOTSTRAP_SERVERS"], ",")
}

// ContainerBootstrapServers returns the address for a client in a container. It is empty without Options.Containers.
func (c *Cluster) ContainerBootstrapServers() string {
	return c.env["CONTAINER_BOOTSTRAP_SERVERS"]
}

// SchemaRegistryURL is empty without a registry.
func (c *Cluster) SchemaRegistryURL() string {
	return c.env["SCHEMA_REGISTRY_URL"]
}

// ClientConfig returns the addresses and security settings for a client, with the names of librdkafka.
func (c *Cluster) ClientConfig() map[string]string {
	return maps.Clone(c.clientConfig)
}

// Env returns the variables of `chronik-dev env`.
func (c *Cluster) Env() map[string]string {
	return maps.Clone(c.env)
}

// Attached reports whether the cluster belongs to an enclosing `run`, and is shared with other tests.
func (c *Cluster) Attached() bool {
	return c.supervisor == nil
}

// Command runs any command on this cluster and returns the data of its JSON output.
func (c *Cluster) Command(words ...string) (data json.RawMessage, err error) {
	err = c.run(&data, words...)
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.ownFaults = append(c.ownFaults, injectedFaults(data)...)
	return data, err
}

// Close stops the cluster and removes its data. If attached, it only ends the faults that c has injected.
func (c *Cluster) Close() {
	if c.Attached() {
		if err := c.Heal(); err != nil {
			log.Printf("chronik-dev: cannot end the faults of this test: %v", err)
		}
		return
	}
	timer := time.AfterFunc(stopTimeout, func() { c.supervisor.Process.Kill() })
	defer timer.Stop()
	c.stdin.Close()
	c.supervisor.Wait()
	running.Delete(c)
}

func clusterOfRun() string {
	names := strings.Split(os.Getenv("CHRONIK_RUN_CLUSTERS"), " ")
	return names[len(names)-1]
}

func (c *Cluster) open(flags []string) error {
	// The cache of `go test` notices a variable only if it is read during a test.
	name := cmp.Or(clusterOfRun(), initialCLI.cluster)
	if name == "" {
		return c.launch(flags)
	}
	c.cli = initialCLI
	c.cluster = name
	// Fails if the cluster lacks an option.
	return c.run(nil, append([]string{"up", "--dry-run"}, flags...)...)
}

func (c *Cluster) launch(flags []string) error {
	c.cli = newCLI(fmt.Sprintf("test-%012x", rand.Uint64()>>16))
	stdout, err := c.startSupervisor(flags)
	if err != nil {
		return cannotRun(err)
	}
	running.Store(c, nil)
	line, _ := bufio.NewReader(stdout).ReadBytes('\n') // decode reports a missing line
	if err = decode(line, nil); err != nil {
		c.Close()
	}
	return err
}

func (c *Cluster) startSupervisor(flags []string) (stdout io.Reader, err error) {
	c.supervisor = c.process(append([]string{"up", "--until-stdin-closes", "--ephemeral", "--client-links"}, flags...))
	// In a new session, the supervisor gets no Ctrl-C.
	c.supervisor.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if c.stdin, err = c.supervisor.StdinPipe(); err != nil {
		return nil, err
	}
	if stdout, err = c.supervisor.StdoutPipe(); err != nil {
		return nil, err
	}
	return stdout, c.supervisor.Start()
}

func (c *Cluster) prepare() (err error) {
	var variables namedValues
	if err = c.run(&variables, "env"); err != nil {
		return err
	}
	c.env = variables.toMap()
	if c.clientConfig, err = readClientConfig(c.env); err != nil {
		return err
	}
	return c.setUpTopics()
}

func readClientConfig(env map[string]string) (map[string]string, error) {
	config := map[string]string{"bootstrap.servers": env["BOOTSTRAP_SERVERS"]}
	file, hasSecurity := env["KAFKA_LIBRDKAFKA_CONFIG"]
	if !hasSecurity {
		return config, nil
	}
	text, err := os.ReadFile(file)
	for line := range strings.SplitSeq(string(text), "\n") {
		if name, value, found := strings.Cut(line, "="); found {
			config[name] = value
		}
	}
	return config, err
}
