// franz-go: a Go client that speaks the newest protocol versions.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

func main() {
	words := os.Args[2:]
	switch words[0] {
	case "create":
		create(words[1:])
	case "produce":
		produce(words[1], words[2])
	case "consume":
		count, err := strconv.Atoi(words[3])
		check(err)
		consume(words[1], words[2], count)
	case "copy":
		transfer(words[1], words[2], words[3])
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))...)
	check(err)
	return client
}

func reading(topic, group string) []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumeTopics(topic),
		kgo.ConsumerGroup(group),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
	}
}

func create(topics []string) {
	client := connect()
	defer client.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	for _, name := range topics {
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, 3, 3
		request.Topics = append(request.Topics, topic)
	}
	response, err := request.RequestWith(context.Background(), client)
	check(err)
	for _, topic := range response.Topics {
		check(kerr.ErrorForCode(topic.ErrorCode))
	}
}

func produce(topic, codec string) {
	client := connect(kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(codecs[codec]))
	defer client.Close()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		key, value, _ := strings.Cut(lines.Text(), "|")
		client.Produce(context.Background(), kgo.KeyStringRecord(key, value), func(_ *kgo.Record, err error) {
			check(err)
		})
	}
	check(client.Flush(context.Background()))
}

func consume(topic, group string, count int) {
	client := connect(reading(topic, group)...)
	output := bufio.NewWriter(os.Stdout)
	for count > 0 {
		fetches := client.PollRecords(context.Background(), min(count, 1000))
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		fetches.EachRecord(func(record *kgo.Record) {
			fmt.Fprintf(output, "%d|%d|%s|%s\n", record.Partition, record.Offset, record.Key, record.Value)
			count--
		})
		check(output.Flush())
	}
	check(client.CommitUncommittedOffsets(context.Background()))
	client.Close()
}

// transfer copies in transactions until it is terminated. Every tenth one is aborted first, then repeated.
func transfer(source, target, group string) {
	ctx := context.Background()
	options := append(reading(source, group), kgo.DefaultProduceTopic(target), kgo.TransactionalID(group))
	options = append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))
	session, err := kgo.NewGroupTransactSession(options...)
	check(err)
	for transactions := 1; ; transactions++ {
		fetches := session.PollRecords(ctx, 200)
		if fetches.NumRecords() == 0 {
			continue
		}
		check(session.Begin())
		fetches.EachRecord(func(record *kgo.Record) {
			copied := &kgo.Record{Key: record.Key, Value: record.Value}
			session.Produce(ctx, copied, func(_ *kgo.Record, err error) {
				if err != nil {
					log.Print(err)
				}
			})
		})
		if _, err := session.End(ctx, kgo.TransactionEndTry(transactions%10 != 0)); err != nil {
			log.Print(err)
		}
	}
}
