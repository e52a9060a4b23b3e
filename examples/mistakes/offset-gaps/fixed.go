// Writes an invoice for each order, and commits when all invoices of a poll are acked.
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit(),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		client.PollFetches(context.Background()).EachPartition(func(fetch kgo.FetchTopicPartition) {
			if len(fetch.Records) > 0 {
				bill(client, fetch.Records)
			}
		})
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			log.Print("the commit failed, so some orders may be read again: ", err)
		}
	}
}

func bill(client *kgo.Client, orders []*kgo.Record) {
	var unacked sync.WaitGroup
	unacked.Add(len(orders))
	for _, order := range orders {
		invoice := &kgo.Record{Topic: "invoices", Key: order.Key, Value: order.Value}
		client.Produce(context.Background(), invoice, func(_ *kgo.Record, err error) {
			if err != nil {
				log.Fatal(err)
			}
			unacked.Done()
		})
	}
	unacked.Wait()
}
