// franz-go's registry client, with the commands of serializers.py. It writes with the latest schemas.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/linkedin/goavro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

var (
	ctx      = context.Background()
	registry = must(sr.NewClient(sr.URLs(os.Getenv("SCHEMA_REGISTRY_URL"))))
	header   sr.ConfluentHeader
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	for _, topic := range []string{"avro", "json", "protobuf"} {
		client := must(kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ConsumeTopics(topic)))
		if os.Args[2] == "write" {
			must(client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: encode(topic+"-value", os.Args[3])}).First())
			continue
		}
		for left := must(strconv.Atoi(os.Args[3])); left > 0; {
			client.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
				var order struct{ Id string }
				must(0, json.Unmarshal(decode(record.Value), &order))
				fmt.Println(order.Id)
				left--
			})
		}
	}
}

func encode(subject, id string) []byte {
	schema := must(registry.SchemaByVersion(ctx, subject, -1)).Schema
	order := map[string]any{"id": id}
	data, index := must(json.Marshal(order)), []int(nil)
	switch schema.Type {
	case sr.TypeAvro:
		data = must(must(goavro.NewCodec(schema.Schema)).BinaryFromNative(nil, order))
	case sr.TypeProtobuf:
		message := firstMessage(schema.Schema)
		must(0, protojson.Unmarshal(data, message))
		data, index = must(proto.Marshal(message)), []int{0}
	}
	return append(must(header.AppendEncode(nil, must(registry.CreateSchema(ctx, subject, schema)).ID, index)), data...)
}

func decode(value []byte) []byte {
	id, data, err := header.DecodeID(value)
	switch schema := must(registry.SchemaByID(ctx, must(id, err))); schema.Type {
	case sr.TypeAvro:
		order, _, err := must(goavro.NewCodec(schema.Schema)).NativeFromBinary(data)
		return must(json.Marshal(must(order, err)))
	case sr.TypeProtobuf:
		_, data, err = header.DecodeIndex(data, 1)
		message := firstMessage(schema.Schema)
		must(0, proto.Unmarshal(must(data, err), message))
		return must(protojson.Marshal(message))
	}
	return data
}

func firstMessage(text string) *dynamicpb.Message {
	source := protocompile.SourceAccessorFromMap(map[string]string{"order.proto": text})
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{Accessor: source}}
	return dynamicpb.NewMessage(must(compiler.Compile(ctx, "order.proto"))[0].Messages().Get(0))
}
