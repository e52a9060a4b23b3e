// Writes an invoice for each order, in transactions of sarama. Old releases lack the call that fences a member.
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

// sarama calls ConsumeClaim in one goroutine for each partition.
type billing struct {
	producer sarama.SyncProducer
	// A producer has one transaction at a time.
	transaction sync.Mutex
}

func main() {
	servers := strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	producer, err := sarama.NewSyncProducer(servers, producerConfig())
	check(err)
	group, err := sarama.NewConsumerGroup(servers, "billing", consumerConfig())
	check(err)
	service := &billing{producer: producer}
	for {
		check(group.Consume(context.Background(), []string{"orders"}, service))
	}
}

func producerConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.V2_8_0_0
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Transaction.ID = "billing-" + os.Getenv("CHRONIK_INSTANCE")
	config.Producer.Transaction.Timeout = 10 * time.Second
	return config
}

func consumerConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.V2_8_0_0
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	return config
}

func (*billing) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*billing) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (service *billing) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for {
		select {
		case <-session.Context().Done():
			return nil
		case first, isOpen := <-claim.Messages():
			if !isOpen {
				return nil
			}
			orders := []*sarama.ConsumerMessage{first}
			for waiting := len(claim.Messages()); waiting > 0; waiting-- {
				orders = append(orders, <-claim.Messages())
			}
			service.billInTransaction(session, orders)
		}
	}
}

func (service *billing) bill(orders []*sarama.ConsumerMessage) {
	var invoices []*sarama.ProducerMessage
	for _, order := range orders {
		key, value := sarama.ByteEncoder(order.Key), sarama.ByteEncoder(order.Value)
		invoices = append(invoices, &sarama.ProducerMessage{Topic: "invoices", Key: key, Value: value})
	}
	check(service.producer.SendMessages(invoices))
}

// After an error the service exits. Its next start aborts the transaction.
func (service *billing) billInTransaction(session sarama.ConsumerGroupSession, orders []*sarama.ConsumerMessage) {
	service.transaction.Lock()
	defer service.transaction.Unlock()
	check(service.producer.BeginTxn())
	service.bill(orders)
	member := sarama.NewConsumerGroupMetadataFromSession(session, "billing", nil)
	check(service.producer.AddMessageToTxnWithGroupMetadata(orders[len(orders)-1], member, nil))
	check(service.producer.CommitTxn())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
