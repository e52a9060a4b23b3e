// sarama: a Go client with old encodings and its own protocol code.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/IBM/sarama"
)

var codecs = map[string]sarama.CompressionCodec{
	"none":   sarama.CompressionNone,
	"gzip":   sarama.CompressionGZIP,
	"snappy": sarama.CompressionSnappy,
	"lz4":    sarama.CompressionLZ4,
	"zstd":   sarama.CompressionZSTD,
}

func main() {
	servers, words := strings.Split(os.Args[1], ","), os.Args[3:]
	settings := sarama.NewConfig()
	settings.Version = sarama.MaxVersion
	settings.Metadata.Retry.Max = 100
	switch os.Args[2] {
	case "create":
		create(servers, settings, words)
	case "produce":
		produce(servers, settings, words[0], words[1])
	case "consume":
		count, err := strconv.Atoi(words[2])
		check(err)
		consume(servers, settings, words[0], words[1], count)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func create(servers []string, settings *sarama.Config, topics []string) {
	admin, err := sarama.NewClusterAdmin(servers, settings)
	check(err)
	for _, topic := range topics {
		check(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 3}, false))
	}
}

func produce(servers []string, settings *sarama.Config, topic, codec string) {
	settings.Producer.Idempotent = true
	settings.Producer.RequiredAcks = sarama.WaitForAll
	settings.Producer.Retry.Max = 1000
	settings.Producer.Compression = codecs[codec]
	settings.Net.MaxOpenRequests = 1
	producer, err := sarama.NewAsyncProducer(servers, settings)
	check(err)
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		key, value, _ := strings.Cut(lines.Text(), "|")
		record := &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value)}
		select {
		case producer.Input() <- record:
		case err := <-producer.Errors():
			log.Fatal(err)
		}
	}
	check(producer.Close())
}

type reader struct {
	left   int
	output *os.File
	cancel context.CancelFunc
	claims chan *sarama.ConsumerMessage
}

func (*reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (r *reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		select {
		case r.claims <- record:
			session.MarkMessage(record, "")
		case <-session.Context().Done():
			return nil
		}
	}
	return nil
}

// print is the only goroutine that writes, since each partition has a goroutine of its own.
func (r *reader) print() {
	for ; r.left > 0; r.left-- {
		record := <-r.claims
		fmt.Fprintf(r.output, "%d|%d|%s|%s\n", record.Partition, record.Offset, record.Key, record.Value)
	}
	r.cancel()
}

func consume(servers []string, settings *sarama.Config, topic, group string, count int) {
	settings.Consumer.Offsets.Initial = sarama.OffsetOldest
	settings.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer, err := sarama.NewConsumerGroup(servers, group, settings)
	check(err)
	ctx, cancel := context.WithCancel(context.Background())
	reader := &reader{count, os.Stdout, cancel, make(chan *sarama.ConsumerMessage)}
	go reader.print()
	for ctx.Err() == nil {
		if err := consumer.Consume(ctx, []string{topic}, reader); err != nil {
			log.Print(err)
		}
	}
	check(consumer.Close())
}
