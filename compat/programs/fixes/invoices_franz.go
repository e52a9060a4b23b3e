// Writes an invoice for each order, with franz-go. compat/fixes.py explains the arguments.
package main

import (
	"bytes"
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	ctx     = context.Background()
	mistake = os.Args[1]
)

type pendingOrder struct {
	order *kgo.Record
	// Closed when the invoice is acked.
	acked chan struct{}
}

func main() {
	if slices.Contains(os.Args, "exactly-once") {
		exactlyOnce(append(options(), kgo.TransactionalID("billing-"+os.Getenv("CHRONIK_INSTANCE"))))
	} else {
		atLeastOnce(options())
	}
}

func options() []kgo.Opt {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
	}
	if mistake == "latest" {
		options = append(options, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	} else {
		options = append(options, kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()))
	}
	if mistake != "early-commit" {
		options = append(options, kgo.DisableAutoCommit())
	}
	if mistake != "dirty-read" {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	switch mistake {
	case "no-acks":
		return append(options, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())
	case "no-idempotence":
		return append(options, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(5))
	}
	return append(options, kgo.RequiredAcks(kgo.AllISRAcks()))
}

func atLeastOnce(options []kgo.Opt) {
	client, err := kgo.NewClient(options...)
	check(err)
	pending := make(chan pendingOrder, 1000)
	go commitFinished(client, pending)
	for {
		for order := range client.PollFetches(ctx).RecordsAll() {
			if acked, err := billWithRetries(client, order); err == nil {
				pending <- pendingOrder{order, acked}
			}
		}
	}
}

func billWithRetries(client *kgo.Client, order *kgo.Record) (chan struct{}, error) {
	for {
		err := charge(order.Value)
		if err == nil {
			return send(client, invoice(order)), nil
		}
		log.Print("the payment failed: ", err)
		if mistake == "skipped-record" {
			return nil, err
		}
		time.Sleep(time.Second)
	}
}

// After an error the service exits at once, because later invoices would overtake the failed one.
func send(client *kgo.Client, invoice *kgo.Record) chan struct{} {
	acked := make(chan struct{})
	client.Produce(ctx, invoice, func(_ *kgo.Record, err error) {
		check(err)
		close(acked)
	})
	return acked
}

func commitFinished(client *kgo.Client, pending <-chan pendingOrder) {
	for next := range pending {
		if mistake != "unawaited-send" {
			<-next.acked
		}
		if mistake != "early-commit" {
			check(client.CommitRecords(ctx, next.order))
		}
	}
}

func exactlyOnce(options []kgo.Opt) {
	session, err := kgo.NewGroupTransactSession(options...)
	check(err)
	client := session.Client()
	// This aborts a transaction that a killed predecessor has left open. The group gets no offsets until then.
	_, _, err = client.ProducerID(ctx)
	check(err)
	for {
		orders := session.PollFetches(ctx).Records()
		check(session.Begin())
		var invoices []*kgo.Record
		for _, order := range orders {
			invoices = append(invoices, invoice(order))
		}
		check(session.ProduceSync(ctx, invoices...).FirstErr())
		if mistake == "offsets-outside" {
			check(client.EndTransaction(ctx, kgo.TryCommit))
			check(client.CommitRecords(ctx, orders...))
		} else {
			_, err := session.End(ctx, kgo.TryCommit)
			check(err)
		}
	}
}

func invoice(order *kgo.Record) *kgo.Record {
	return &kgo.Record{Topic: "invoices", Key: order.Key, Value: order.Value}
}

func charge(order []byte) error {
	url := os.Getenv("PAYMENTS_URL")
	if url == "" {
		return nil
	}
	response, err := http.Post(url, "application/json", bytes.NewReader(order))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		return errors.New(response.Status)
	}
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
