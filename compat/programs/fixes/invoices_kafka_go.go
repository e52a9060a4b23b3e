// Writes an invoice for each order, with kafka-go. compat/fixes.py explains the arguments.
package main

import (
	"bytes"
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

var (
	ctx     = context.Background()
	mistake = os.Args[1]
	servers = strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
)

func main() {
	reader := newReader()
	writer := newWriter()
	for {
		if mistake == "early-commit" {
			order, err := reader.ReadMessage(ctx)
			check(err)
			billWithRetries(writer, order)
		} else {
			order, err := reader.FetchMessage(ctx)
			check(err)
			billWithRetries(writer, order)
			check(reader.CommitMessages(ctx, order))
		}
	}
}

func newReader() *kafka.Reader {
	config := kafka.ReaderConfig{Brokers: servers, GroupID: "billing", Topic: "orders", StartOffset: kafka.FirstOffset}
	if mistake == "latest" {
		config.StartOffset = kafka.LastOffset
	}
	return kafka.NewReader(config)
}

func newWriter() *kafka.Writer {
	writer := &kafka.Writer{
		Addr:     kafka.TCP(servers...),
		Topic:    "invoices",
		Balancer: &kafka.Hash{},
		// With the default size, each call would wait a second for more messages.
		BatchSize: 1,
		Async:     mistake == "unawaited-send",
	}
	if mistake != "no-acks" {
		writer.RequiredAcks = kafka.RequireAll
	}
	return writer
}

func billWithRetries(writer *kafka.Writer, order kafka.Message) {
	for {
		err := bill(writer, order)
		if err == nil {
			return
		}
		log.Print("billing failed: ", err)
		if mistake == "skipped-record" {
			return
		}
		time.Sleep(time.Second)
	}
}

func bill(writer *kafka.Writer, order kafka.Message) error {
	if err := charge(order.Value); err != nil {
		return err
	}
	return writer.WriteMessages(ctx, kafka.Message{Key: order.Key, Value: order.Value})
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
