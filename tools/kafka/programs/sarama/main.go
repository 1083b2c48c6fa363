// Writes with sarama in each compression and in transactions, and reads in a group. `tool_programs.py` says how it is run.
package main

import (
	"context"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

const topic = "prices"

var addresses = []string{os.Args[1]}

func main() {
	admin := must(sarama.NewClusterAdmin(addresses, sarama.NewConfig()))
	settings := map[string]*string{"cleanup.policy": new("compact")}
	check(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1, ConfigEntries: settings}, false))

	latest := map[string]string{}
	var written []string
	for codec := sarama.CompressionNone; codec <= sarama.CompressionZSTD; codec++ {
		producer := newProducer(codec, "")
		for round := range 2 {
			value := fmt.Sprint(codec, round, strings.Repeat(" price", 100))
			send(producer, codec.String(), value)
			written = append(written, value)
			latest[codec.String()] = value
		}
		check(producer.Close())
	}
	producer := newProducer(sarama.CompressionZSTD, "prices")
	transact(producer, "aborted", producer.AbortTxn)
	transact(producer, "committed", producer.CommitTxn)
	latest["transaction"] = "committed"
	expect("first", append(written, "committed"))

	check(os.WriteFile("ready", nil, 0o600))
	for _, err := os.Stat("restarted"); err != nil; _, err = os.Stat("restarted") {
		time.Sleep(50 * time.Millisecond)
	}

	send(newProducer(sarama.CompressionNone, ""), "last", "last")
	expect("first", []string{"last"})
	expect("second", append(slices.Collect(maps.Values(latest)), "last"))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func newProducer(codec sarama.CompressionCodec, transactionalID string) sarama.SyncProducer {
	config := sarama.NewConfig()
	config.Producer.Compression = codec
	config.Producer.Transaction.ID = transactionalID
	config.Producer.Idempotent = true
	// sarama demands these of such a producer.
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	return must(sarama.NewSyncProducer(addresses, config))
}

func send(producer sarama.SyncProducer, key, value string) {
	message := sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value)}
	_, _, err := producer.SendMessage(&message)
	check(err)
}

func transact(producer sarama.SyncProducer, value string, end func() error) {
	check(producer.BeginTxn())
	send(producer, "transaction", value)
	check(end())
}

// A member reads and commits until it has the value `last`.
type member struct {
	last   string
	values []string
}

func (*member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		m.values = append(m.values, string(message.Value))
		session.MarkMessage(message, "")
		if string(message.Value) == m.last {
			break
		}
	}
	return nil
}

// Requires that a group reads these values next, and the last one at the end.
func expect(group string, values []string) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer := must(sarama.NewConsumerGroup(addresses, group, config))
	reader := member{last: values[len(values)-1]}
	check(consumer.Consume(context.Background(), []string{topic}, &reader))
	check(consumer.Close())
	if !slices.Equal(slices.Sorted(slices.Values(reader.values)), slices.Sorted(slices.Values(values))) {
		log.Fatalf("the group %s has read %.20q, not %.20q", group, reader.values, values)
	}
}
