// Shipping publishes 200 shipments in about five seconds.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	// franz-go is idempotent by default: the broker recognizes a retry and stores the record once.
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.ClientID("shipping"),
		kgo.AllowAutoTopicCreation(),
		// With the default, the client can wait 5 s before it looks for a new leader.
		kgo.MetadataMinAge(250*time.Millisecond),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for number := range 200 {
		if err := client.ProduceSync(context.Background(), nextShipment(number)).FirstErr(); err != nil {
			log.Fatal(err)
		}
	}
}

func nextShipment(number int) *kgo.Record {
	time.Sleep(20 * time.Millisecond) // Stands for the wait for a parcel.
	return &kgo.Record{
		Topic: "shipments",
		Key:   fmt.Appendf(nil, "shipment-%d", number),
		Value: fmt.Appendf(nil, `{"grams":%d}`, 500+number),
	}
}
