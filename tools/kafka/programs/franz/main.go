// Consumes, transforms and produces with franz-go. `once_run.py` says what such a program does.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var ctx = context.Background()

func main() {
	job, addresses, name := os.Args[1], os.Args[2], os.Args[3]
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(addresses, ",")...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	}
	if job == "loop" {
		loop(name, options)
	} else {
		read(name, options)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func loop(name string, options []kgo.Opt) {
	session, err := kgo.NewGroupTransactSession(append(options,
		kgo.TransactionalID(name), kgo.DefaultProduceTopic(name), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(name), kgo.InstanceID(name), kgo.ConsumeTopics("words"))...)
	check(err)
	// The consumer waits for the pending offsets of an earlier run, and only this call ends them before their timeout.
	_, _, err = session.Client().ProducerID(ctx)
	check(err)

	begin := func(records []*kgo.Record) {
		check(session.Begin())
		check(session.ProduceSync(ctx, records...).FirstErr())
	}
	// If a commit fails, the session aborts, and reads the records again.
	end := func(how kgo.TransactionEndTry) {
		_, err := session.End(ctx, how)
		check(err)
	}
	for {
		fetches := session.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		var outputs []*kgo.Record
		for _, record := range fetches.Records() {
			outputs = append(outputs, &kgo.Record{Partition: record.Partition, Value: bytes.ToUpper(record.Value)})
		}
		if len(outputs) == 0 {
			continue
		}
		begin(outputs)
		for _, err := os.Stat("hold"); err == nil; _, err = os.Stat("hold") {
			check(os.WriteFile("holding", nil, 0o600))
			time.Sleep(50 * time.Millisecond)
		}
		end(kgo.TryCommit)
		aborted := []byte("aborted")
		begin([]*kgo.Record{{Partition: 0, Value: aborted}, {Partition: 2, Value: aborted}, {Partition: 4, Value: aborted}})
		end(kgo.TryAbort)
	}
}

func read(name string, options []kgo.Opt) {
	client, err := kgo.NewClient(append(options, kgo.ConsumeTopics(name), kgo.KeepControlRecords())...)
	check(err)
	for ended := map[int32]bool{}; len(ended) < 6; {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		fetches.EachPartition(func(partition kgo.FetchTopicPartition) {
			for _, record := range partition.Records {
				if !record.Attrs.IsControl() {
					fmt.Println("read", record.Partition, record.Offset, string(record.Value))
				}
				if record.Offset+1 == partition.HighWatermark {
					ended[record.Partition] = true
				}
			}
		})
	}
}
