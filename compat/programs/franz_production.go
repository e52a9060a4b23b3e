// franz-go with SASL, TLS and the group protocol of KIP-848, which its older versions lack.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func main() {
	options := append(security(), kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))
	if os.Args[2] == "share" {
		share(options, os.Args[3], os.Args[4], os.Args[5])
		return
	}
	client, err := kgo.NewClient(append(options, kgo.DefaultProduceTopic(os.Args[3]))...)
	check(err)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		key, value, _ := strings.Cut(lines.Text(), "|")
		check(client.ProduceSync(context.Background(), kgo.KeyStringRecord(key, value)).FirstErr())
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func security() (options []kgo.Opt) {
	user, password := os.Getenv("KAFKA_SASL_USERNAME"), os.Getenv("KAFKA_SASL_PASSWORD")
	switch os.Getenv("KAFKA_SASL_MECHANISM") {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()))
	}
	if authority, err := os.ReadFile(os.Getenv("KAFKA_SSL_CA_LOCATION")); err == nil {
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(authority)
		if own, err := tls.LoadX509KeyPair(os.Getenv("KAFKA_SSL_CERTIFICATE_LOCATION"), os.Getenv("KAFKA_SSL_KEY_LOCATION")); err == nil {
			config.Certificates = append(config.Certificates, own)
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	return options
}

func share(options []kgo.Opt, topic, group, locks string) {
	forEach := func(change func(string) error) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			for _, partition := range partitions[topic] {
				check(change(fmt.Sprint(locks, "/", partition)))
			}
		}
	}
	client, err := kgo.NewClient(append(options,
		kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group), kgo.ServerSideBalancer(),
		kgo.OnPartitionsAssigned(forEach(func(path string) error { return os.Mkdir(path, 0o700) })),
		kgo.OnPartitionsRevoked(forEach(os.Remove)), kgo.OnPartitionsLost(forEach(os.Remove)),
	)...)
	check(err)
	defer client.Close()
	running, stop := context.WithCancel(context.Background())
	go func() {
		fmt.Scanln()
		stop()
	}()
	for running.Err() == nil {
		client.PollFetches(running).EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	}
}
