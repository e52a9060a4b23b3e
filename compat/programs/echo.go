// Writes each line of its input to three partitions, and prints it after the acks: BOOTSTRAP TOPIC.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	seeds := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)
	client, err := kgo.NewClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var records []*kgo.Record
		for partition := range int32(3) {
			record := kgo.KeyStringRecord(fmt.Sprint(partition), lines.Text())
			record.Topic, record.Partition = os.Args[2], partition
			records = append(records, record)
		}
		if err := client.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
			log.Fatal(err)
		}
		fmt.Println(lines.Text())
	}
}
