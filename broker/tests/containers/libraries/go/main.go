// See ../../libraries.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	if err := exchange(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func exchange(ctx context.Context, image string) error {
	container, err := kafka.Run(ctx, image, kafka.WithClusterID("test-cluster"))
	defer testcontainers.TerminateContainer(container, testcontainers.StopTimeout(0))
	if err != nil {
		return err
	}
	brokers, err := container.Brokers(ctx)
	if err != nil {
		return err
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(),
		kgo.DefaultProduceTopic("trial"), kgo.ConsumeTopics("trial"), kgo.ConsumerGroup("trial"))
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.ProduceSync(ctx, kgo.StringRecord("default")).FirstErr(); err != nil {
		return err
	}
	fetches := client.PollFetches(ctx)
	fetches.EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	return fetches.Err()
}
