// Sarama, which picks request versions without asking the broker. The arguments are a broker's address and a topic.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/Shopify/sarama"
)

func must[Value any](value Value, err error) Value {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// A member that stops after a number of records.
type member struct {
	values chan string
	left   int
	stop   func()
}

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		session.MarkMessage(record, "")
		m.values <- string(record.Value)
		if len(m.values) == m.left {
			m.stop()
		}
	}
	return nil
}

func main() {
	brokers, topic := os.Args[1:2], os.Args[2]
	config := sarama.NewConfig()
	config.Version = sarama.V2_1_0_0
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner

	admin := must(sarama.NewClusterAdmin(brokers, config))
	hour, day := "3600000", "86400000"
	detail := sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 3, ConfigEntries: map[string]*string{"retention.ms": &hour}}
	check(admin.CreateTopic(topic, &detail, false))
	check(admin.AlterConfig(sarama.TopicResource, topic, map[string]*string{"retention.ms": &day}, false))
	check(admin.CreatePartitions(topic, 2, nil, false))
	listed := must(admin.ListTopics())[topic]
	fmt.Println("topic", listed.NumPartitions, len(listed.ConfigEntries), *listed.ConfigEntries["retention.ms"])

	produce := func(codec sarama.CompressionCodec) {
		own := *config
		own.Producer.Compression = codec
		producer := must(sarama.NewSyncProducer(brokers, &own))
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Partition: 1, Value: sarama.StringEncoder(codec.String())})
		check(err)
		check(producer.Close())
	}
	consume := func(count int) {
		group := must(sarama.NewConsumerGroup(brokers, topic, config))
		running, stop := context.WithCancel(context.Background())
		values := make(chan string, 100)
		check(group.Consume(running, []string{topic}, member{values, count, stop}))
		check(group.Close())
		close(values)
		for value := range values {
			fmt.Println("record", value)
		}
	}
	for _, codec := range []sarama.CompressionCodec{sarama.CompressionGZIP, sarama.CompressionSnappy, sarama.CompressionLZ4} {
		produce(codec)
	}
	consume(3)

	// A new member resumes at the offset that the first one committed.
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	produce(sarama.CompressionNone)
	consume(1)
	offsets := must(admin.ListConsumerGroupOffsets(topic, map[string][]int32{topic: {1}}))
	fmt.Println("offset", offsets.GetBlock(topic, 1).Offset)
	check(admin.DeleteTopic(topic))
}
