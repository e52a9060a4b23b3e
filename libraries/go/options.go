package chronik

import "fmt"

// Options configures Start. Values that are not set come from chronik.toml.
type Options struct {
	Nodes          int
	Like           string            // with "kafka", failovers take as long as in Apache Kafka
	Engine         string            // what the nodes run, such as "kafka"
	Settings       map[string]string // broker settings, with Kafka's names
	Topics         []Topic
	SchemaRegistry bool
	SASL           bool
	TLS            bool
	Containers     bool // the test's containers can connect, at ContainerBootstrapServers
}

func (o Options) flags() (flags []string) {
	if o.Nodes != 0 {
		flags = append(flags, fmt.Sprint("--nodes=", o.Nodes))
	}
	if o.Like != "" {
		flags = append(flags, "--like="+o.Like)
	}
	if o.Engine != "" {
		flags = append(flags, "--engine="+o.Engine)
	}
	if o.SchemaRegistry {
		flags = append(flags, "--schema-registry")
	}
	if o.SASL {
		flags = append(flags, "--sasl")
	}
	if o.TLS {
		flags = append(flags, "--tls")
	}
	if o.Containers {
		flags = append(flags, "--listen-containers")
	}
	for key, value := range o.Settings {
		flags = append(flags, "--set="+key+"="+value)
	}
	return flags
}
