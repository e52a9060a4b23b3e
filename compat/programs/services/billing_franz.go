// Writes an invoice for each order, with franz-go. The argument `transactions` turns transactions on.
package main

import (
	"context"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var ctx = context.Background()

func main() {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	}
	if slices.Contains(os.Args, "transactions") {
		inTransactions(options)
	} else {
		atLeastOnce(options)
	}
}

func atLeastOnce(options []kgo.Opt) {
	client, err := kgo.NewClient(append(options, kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())...)
	check(err)
	for {
		check(client.ProduceSync(ctx, invoices(client.PollFetches(ctx))...).FirstErr())
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			log.Print("the commit failed, so some orders may be read again: ", err)
		}
		client.AllowRebalance()
	}
}

// If the session aborts a transaction, it goes back to the committed offsets.
func inTransactions(options []kgo.Opt) {
	name := kgo.TransactionalID("billing-" + os.Getenv("CHRONIK_INSTANCE"))
	session, err := kgo.NewGroupTransactSession(append(options, name, kgo.TransactionTimeout(10*time.Second))...)
	check(err)
	// This aborts a transaction that a killed predecessor has left open. The group gets no offsets until then.
	_, _, err = session.Client().ProducerID(ctx)
	check(err)
	for {
		records := invoices(session.PollFetches(ctx))
		check(session.Begin())
		isAcked := session.ProduceSync(ctx, records...).FirstErr() == nil
		_, err := session.End(ctx, kgo.TransactionEndTry(isAcked))
		check(err)
	}
}

func invoices(fetches kgo.Fetches) (records []*kgo.Record) {
	fetches.EachError(func(topic string, partition int32, err error) {
		log.Printf("fetching %s %d: %v", topic, partition, err)
	})
	fetches.EachRecord(func(order *kgo.Record) {
		records = append(records, &kgo.Record{Topic: "invoices", Key: order.Key, Value: order.Value})
	})
	return records
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
