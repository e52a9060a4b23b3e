// Writes an invoice for each order, with sarama. It marks an order for the next commit when its invoice is acked.
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

// sarama calls ConsumeClaim in one goroutine for each partition.
type billing struct {
	producer sarama.AsyncProducer
}

type pendingOrder struct {
	order *sarama.ConsumerMessage
	// Closed when the invoice is acked.
	acked chan struct{}
}

func main() {
	servers := strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	producer, err := sarama.NewAsyncProducer(servers, producerConfig())
	check(err)
	group, err := sarama.NewConsumerGroup(servers, "billing", consumerConfig())
	check(err)
	service := &billing{producer: producer}
	go service.readResults()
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
	return config
}

func consumerConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.V2_8_0_0
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	return config
}

func (*billing) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*billing) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (service *billing) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	pending := make(chan pendingOrder, 1000)
	go func() {
		defer close(pending)
		for order := range claim.Messages() {
			acked := make(chan struct{})
			key, value := sarama.ByteEncoder(order.Key), sarama.ByteEncoder(order.Value)
			service.producer.Input() <- &sarama.ProducerMessage{Topic: "invoices", Key: key, Value: value, Metadata: acked}
			pending <- pendingOrder{order, acked}
		}
	}()
	// Acks can overtake each other, but a mark covers all earlier orders of the partition.
	for next := range pending {
		<-next.acked
		session.MarkMessage(next.order, "")
	}
	return nil
}

func (service *billing) readResults() {
	for {
		select {
		case invoice := <-service.producer.Successes():
			close(invoice.Metadata.(chan struct{}))
		case failure := <-service.producer.Errors():
			log.Print(failure)
			go service.sendAgain(failure.Msg)
		}
	}
}

// sarama gives up after three retries, which take less than a second.
func (service *billing) sendAgain(failed *sarama.ProducerMessage) {
	time.Sleep(time.Second)
	service.producer.Input() <- &sarama.ProducerMessage{Topic: failed.Topic, Key: failed.Key, Value: failed.Value, Metadata: failed.Metadata}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
