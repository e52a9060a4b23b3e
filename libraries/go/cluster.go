// Package chronik starts a chronik-dev cluster for a test, injects faults, and gets the verdict
// about its clients.
package chronik

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// Longer than the time that the supervisor gives its nodes to stop.
const stopTimeout = 30 * time.Second

// Options configures Start.
type Options struct {
	Nodes int    // if not set: as in chronik.toml, or 3
	Like  string // with "kafka", failovers take as long as in Apache Kafka
}

// Cluster runs until Close, or the end of this process.
type Cluster struct {
	name       string
	bootstrap  string
	supervisor *exec.Cmd
	stdin      io.Closer
}

// Error is a failed command.
type Error struct {
	Code    string // an error code of the command line, such as "NO_TOPIC"
	Message string
	Hints   []string
}

func (e *Error) Error() string {
	return strings.Join(append([]string{e.Message}, e.Hints...), "\nhint: ")
}

// Start returns a ready cluster.
func Start(options Options) (*Cluster, error) {
	c := &Cluster{name: fmt.Sprintf("test-%012x", rand.Uint64()>>16)}
	words := []string{"up", "--until-stdin-closes", "--ephemeral", "--client-links"}
	if options.Nodes != 0 {
		words = append(words, "--nodes", fmt.Sprint(options.Nodes))
	}
	if options.Like != "" {
		words = append(words, "--like", options.Like)
	}
	stdout, err := c.startSupervisor(words)
	if err != nil {
		return nil, cannotRun(err)
	}
	line, _ := bufio.NewReader(stdout).ReadBytes('\n') // decode reports a missing line
	var status struct{ Bootstrap string }
	if err := decode(line, &status); err != nil {
		c.Close()
		return nil, err
	}
	c.bootstrap = status.Bootstrap
	return c, nil
}

// BootstrapServers returns the brokers' addresses.
func (c *Cluster) BootstrapServers() []string {
	return strings.Split(c.bootstrap, ",")
}

// Command runs any command on this cluster and returns the data of its JSON output.
func (c *Cluster) Command(words ...string) (data json.RawMessage, err error) {
	err = c.run(&data, words...)
	return data, err
}

// Close stops the cluster and removes its data.
func (c *Cluster) Close() {
	timer := time.AfterFunc(stopTimeout, func() { c.supervisor.Process.Kill() })
	defer timer.Stop()
	c.stdin.Close()
	c.supervisor.Wait()
}

func (c *Cluster) startSupervisor(words []string) (stdout io.Reader, err error) {
	c.supervisor = c.process(words)
	if c.stdin, err = c.supervisor.StdinPipe(); err != nil {
		return nil, err
	}
	if stdout, err = c.supervisor.StdoutPipe(); err != nil {
		return nil, err
	}
	return stdout, c.supervisor.Start()
}

func (c *Cluster) run(data any, words ...string) error {
	output, err := c.process(words).Output()
	if _, exited := err.(*exec.ExitError); err != nil && !exited {
		return cannotRun(err)
	}
	return decode(output, data)
}

func (c *Cluster) process(words []string) *exec.Cmd {
	binary := cmp.Or(os.Getenv("CHRONIK_BIN"), "chronik-dev")
	process := exec.Command(binary, slices.Concat(words, []string{"--cluster", c.name, "--json", "-q"})...)
	process.Stderr = os.Stderr
	return process
}

// decode fills data even if the command failed, because a failed verdict has both.
func decode(output []byte, data any) error {
	envelope := struct {
		Data  any
		Error *Error
	}{Data: data}
	if err := json.Unmarshal(output, &envelope); err != nil {
		return fmt.Errorf("cannot read the output %q of chronik-dev: %w", output, err)
	}
	if envelope.Error != nil {
		return envelope.Error
	}
	return nil
}

func cannotRun(err error) error {
	return &Error{"SYSTEM", "cannot run chronik-dev: " + err.Error(), []string{"install chronik-dev, or set CHRONIK_BIN"}}
}
