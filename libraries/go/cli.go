package chronik

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Error is a failed command.
type Error struct {
	Code    string // an error code of the command line, such as "NO_TOPIC"
	Message string
	Hints   []string
}

func (e *Error) Error() string {
	return strings.Join(append([]string{e.Message}, e.Hints...), "\nhint: ")
}

// cli keeps the binary and the environment, because they locate the cluster and a test may change them.
type cli struct {
	binary      string
	environment []string
	cluster     string
}

func newCLI(cluster string) cli {
	binary := cmp.Or(os.Getenv("CHRONIK_BIN"), "chronik-dev")
	// The first command reports a binary that is missing.
	if found, err := exec.LookPath(binary); err == nil {
		absolute, _ := filepath.Abs(found)
		binary = cmp.Or(absolute, found)
	}
	return cli{binary, os.Environ(), cluster}
}

func (c cli) run(data any, words ...string) error {
	output, err := c.process(words).Output()
	if _, exited := err.(*exec.ExitError); err != nil && !exited {
		return cannotRun(err)
	}
	return decode(output, data)
}

func (c cli) process(words []string) *exec.Cmd {
	process := exec.Command(c.binary, slices.Concat(words, []string{"--cluster", c.cluster, "--json", "-q"})...)
	process.Env = c.environment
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

type namedValues []struct{ Name, Value string }

func (n namedValues) toMap() map[string]string {
	values := map[string]string{}
	for _, entry := range n {
		values[entry.Name] = entry.Value
	}
	return values
}
