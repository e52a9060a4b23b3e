package chronik

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// FaultID names a fault for HealFault.
type FaultID uint64

// Requests limits a fault. Fields that are not set do not limit it.
type Requests struct {
	Topic  string
	Client string // a client id or a group
	Count  int
}

// Kill sends SIGKILL to nodes, such as "2" or "leader:orders/0".
func (c *Cluster) Kill(selector string) ([]FaultID, error) {
	return c.injectPerNode("kill", selector)
}

// Stop stops nodes gracefully.
func (c *Cluster) Stop(selector string) ([]FaultID, error) {
	return c.injectPerNode("stop", selector)
}

// Pause sends SIGSTOP to nodes.
func (c *Cluster) Pause(selector string) ([]FaultID, error) {
	return c.injectPerNode("pause", selector)
}

// Partition cuts off each group of nodes, such as "leader:orders/0" or "1,2". The other nodes
// stay together.
func (c *Cluster) Partition(groups ...string) (FaultID, error) {
	return c.inject(append([]string{"net", "partition"}, groups...)...)
}

// Cut drops all traffic in one direction. An end selects nodes, or is "client" or "client:NAME".
func (c *Cluster) Cut(sender, receiver string) (FaultID, error) {
	return c.inject("net", "cut", sender, receiver)
}

// Slow delays the traffic between two ends, in each direction.
func (c *Cluster) Slow(one, other string, delay time.Duration) (FaultID, error) {
	return c.inject("net", "slow", one, other, fmt.Sprintf("%dms", delay.Milliseconds()))
}

// ResetConnections resets existing and new connections between two ends.
func (c *Cluster) ResetConnections(one, other string) (FaultID, error) {
	return c.inject("net", "reset", one, other)
}

// LoseResponse executes requests such as "produce", and loses their responses; one by default.
func (c *Cluster) LoseResponse(api string, requests Requests) (FaultID, error) {
	return c.inject(requests.appendTo("net", "lose-response", api)...)
}

// Fail answers requests with an error such as "NOT_ENOUGH_REPLICAS".
func (c *Cluster) Fail(api, errorName string, requests Requests) (FaultID, error) {
	return c.inject(requests.appendTo("net", "fail", api, errorName)...)
}

// DeliverLate delivers requests such as "end-txn" after their retries; one by default.
func (c *Cluster) DeliverLate(api string, requests Requests) (FaultID, error) {
	return c.inject(requests.appendTo("net", "deliver-late", api)...)
}

// SlowDisk makes each sync of running nodes take longer.
func (c *Cluster) SlowDisk(selector string, delay time.Duration) ([]FaultID, error) {
	return c.injectPerNode("disk", "slow", selector, fmt.Sprintf("%dms", delay.Milliseconds()))
}

// FillDisk leaves running nodes no space for records.
func (c *Cluster) FillDisk(selector string) ([]FaultID, error) {
	return c.injectPerNode("disk", "fill", selector)
}

// LoseDisk deletes all data of nodes that are down.
func (c *Cluster) LoseDisk(selector string) error {
	return c.run(nil, "disk", "lose", selector)
}

// DamageDisk damages the write-ahead logs of nodes that are down.
func (c *Cluster) DamageDisk(selector string) error {
	return c.run(nil, "disk", "damage", selector)
}

// HealFault ends one fault.
func (c *Cluster) HealFault(fault FaultID) error {
	err := c.run(nil, "heal", fmt.Sprint(fault))
	// `run` ends all faults after each of its own.
	if failure, failed := err.(*Error); failed && c.Attached() && failure.Code == "PRECONDITION" {
		return nil
	}
	return err
}

// Heal ends all faults, and starts the nodes that are down. If attached, it leaves the faults of
// `run` and of other tests.
func (c *Cluster) Heal() (err error) {
	if !c.Attached() {
		return c.run(nil, "heal")
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for _, id := range slices.Backward(c.ownFaults) {
		err = errors.Join(err, c.HealFault(id))
	}
	c.ownFaults = nil
	return err
}

// Reset ends all faults, deletes all topics and groups, and sets up the declared topics again. It
// fails if attached.
func (c *Cluster) Reset() error {
	if c.Attached() {
		return &Error{
			Code:    "PRECONDITION",
			Message: "reset would delete the traffic that `run` checks, and the topics of other tests",
			Hints:   []string{"give each test its own topics and groups, and skip reset if the cluster is attached"},
		}
	}
	if err := c.run(nil, "reset"); err != nil {
		return err
	}
	return c.setUpTopics()
}

func (c *Cluster) injectPerNode(words ...string) ([]FaultID, error) {
	data, err := c.Command(words...)
	return injectedFaults(data), err
}

func (c *Cluster) inject(words ...string) (FaultID, error) {
	data, err := c.Command(words...)
	if err != nil {
		return 0, err
	}
	var fault struct{ ID FaultID }
	err = json.Unmarshal(data, &fault)
	return fault.ID, err
}

// injectedFaults returns nil for the data of a command that injects no fault.
func injectedFaults(data json.RawMessage) []FaultID {
	var result struct {
		IDs []FaultID `json:"fault_ids"`
	}
	if json.Unmarshal(data, &result) != nil {
		return nil
	}
	return result.IDs
}

func (r Requests) appendTo(words ...string) []string {
	if r.Topic != "" {
		words = append(words, "--topic="+r.Topic)
	}
	if r.Client != "" {
		words = append(words, "--client="+r.Client)
	}
	if r.Count != 0 {
		words = append(words, fmt.Sprint("--count=", r.Count))
	}
	return words
}
