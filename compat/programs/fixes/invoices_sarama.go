// Writes an invoice for each order, with sarama. compat/fixes.py explains the arguments.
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
	"sync"
	"time"

	"github.com/IBM/sarama"
)

var (
	mistake       = os.Args[1]
	isExactlyOnce = slices.Contains(os.Args, "exactly-once")
)

// sarama calls ConsumeClaim in one goroutine for each partition.
type billing struct {
	producer      sarama.SyncProducer
	asyncProducer sarama.AsyncProducer
	// A producer has one transaction at a time.
	transaction sync.Mutex
}

func main() {
	servers := strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	service := &billing{}
	var err error
	if mistake == "unawaited-send" {
		service.asyncProducer, err = sarama.NewAsyncProducer(servers, producerConfig())
	} else {
		service.producer, err = sarama.NewSyncProducer(servers, producerConfig())
	}
	check(err)
	group, err := sarama.NewConsumerGroup(servers, "billing", consumerConfig())
	check(err)
	for {
		check(group.Consume(context.Background(), []string{"orders"}, service))
		time.Sleep(time.Second)
	}
}

func producerConfig() *sarama.Config {
	config := sarama.NewConfig()
	// A SyncProducer requires this.
	config.Producer.Return.Successes = mistake != "unawaited-send"
	config.Producer.RequiredAcks = sarama.WaitForAll
	if mistake == "no-acks" {
		config.Producer.RequiredAcks = sarama.NoResponse
	}
	if isExactlyOnce {
		config.Net.MaxOpenRequests = 1
		config.Producer.Idempotent = true
		config.Producer.Transaction.ID = "billing-" + os.Getenv("CHRONIK_INSTANCE")
	}
	return config
}

func consumerConfig() *sarama.Config {
	config := sarama.NewConfig()
	if mistake != "latest" {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	if mistake != "dirty-read" {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	return config
}

func (*billing) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*billing) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (service *billing) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for order := range claim.Messages() {
		if isExactlyOnce {
			service.billInTransaction(session, order)
			continue
		}
		if mistake == "early-commit" {
			session.MarkMessage(order, "")
		}
		if err := service.bill(order); err != nil {
			log.Print("billing failed: ", err)
			if mistake == "skipped-record" {
				continue
			}
			return err
		}
		session.MarkMessage(order, "")
	}
	return nil
}

// After an error the service exits. Its next start aborts the transaction.
func (service *billing) billInTransaction(session sarama.ConsumerGroupSession, order *sarama.ConsumerMessage) {
	service.transaction.Lock()
	defer service.transaction.Unlock()
	check(service.producer.BeginTxn())
	check(service.bill(order))
	if mistake == "offsets-outside" {
		check(service.producer.CommitTxn())
		session.MarkMessage(order, "")
	} else {
		member := sarama.NewConsumerGroupMetadataFromSession(session, "billing", nil)
		check(service.producer.AddMessageToTxnWithGroupMetadata(order, member, nil))
		check(service.producer.CommitTxn())
	}
}

func (service *billing) bill(order *sarama.ConsumerMessage) error {
	if err := charge(order.Value); err != nil {
		return err
	}
	key, value := sarama.ByteEncoder(order.Key), sarama.ByteEncoder(order.Value)
	invoice := &sarama.ProducerMessage{Topic: "invoices", Key: key, Value: value}
	if mistake == "unawaited-send" {
		service.asyncProducer.Input() <- invoice
		return nil
	}
	_, _, err := service.producer.SendMessage(invoice)
	return err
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
