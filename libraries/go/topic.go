package chronik

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// Longer than the longest fault of `run`.
	setupTimeout  = time.Minute
	retryInterval = 100 * time.Millisecond
	// A fault may have ended just after it made an attempt fail.
	maxFailuresWithoutFault = 3
)

// Topic declares a topic. Values that are not set come from the cluster's settings.
type Topic struct {
	Name              string
	Partitions        int
	ReplicationFactor int
	Config            map[string]string
}

func (c *Cluster) setUpTopics() error {
	for _, topic := range c.topics {
		if err := topic.setUp(c.cli); err != nil {
			return err
		}
	}
	return nil
}

// setUp retries, because an enclosing `run` injects faults at any time.
func (t Topic) setUp(c cli) error {
	deadline := time.Now().Add(setupTimeout)
	failures := 0
	for {
		err := t.create(c)
		if err == nil {
			return nil
		}
		var status struct{ Faults []any }
		if err := c.run(&status, "status"); err != nil {
			return err
		}
		if len(status.Faults) == 0 {
			failures++
		}
		if failures == maxFailuresWithoutFault || time.Now().After(deadline) {
			return err
		}
		time.Sleep(retryInterval)
	}
}

func (t Topic) create(c cli) error {
	var result struct{ Topics []struct{ Created bool } }
	err := c.run(&result, append([]string{"topic", "create", t.Name, "--if-not-exists"}, t.flags()...)...)
	if err != nil || result.Topics[0].Created {
		return err
	}
	actual, err := describe(c, t.Name)
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(t.flags(), func(flag string) bool { return slices.Contains(actual.flags(), flag) })
	if len(missing) == 0 {
		return nil
	}
	return &Error{
		Code:    "TOPIC_EXISTS",
		Message: fmt.Sprintf("topic %s exists without %s", t.Name, strings.Join(missing, " ")),
		Hints:   []string{"choose another name, or the same options as chronik.toml and the other tests"},
	}
}

func describe(c cli, name string) (Topic, error) {
	var topic struct {
		Partitions []struct{ Replicas []int }
		Configs    namedValues
	}
	if err := c.run(&topic, "topic", "describe", name); err != nil {
		return Topic{}, err
	}
	return Topic{name, len(topic.Partitions), len(topic.Partitions[0].Replicas), topic.Configs.toMap()}, nil
}

func (t Topic) flags() (flags []string) {
	if t.Partitions != 0 {
		flags = append(flags, fmt.Sprint("--partitions=", t.Partitions))
	}
	if t.ReplicationFactor != 0 {
		flags = append(flags, fmt.Sprint("--replication-factor=", t.ReplicationFactor))
	}
	for key, value := range t.Config {
		flags = append(flags, "--config="+key+"="+value)
	}
	return flags
}
