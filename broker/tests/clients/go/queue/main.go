// The franz-go programs of `cargo acceptance queues`. The topic and its share group have the same name.
//
//	queue create --bootstrap HOST:PORT --name NAME --partitions N
//	queue fill   --bootstrap HOST:PORT --name NAME --first ID --jobs N
//	queue work   --bootstrap HOST:PORT --name NAME --records N --work DURATION
//	queue drain  --bootstrap HOST:PORT --name NAME --records N --consumers N
//	queue script --bootstrap HOST:PORT --name NAME
//
// Each command is described at its function.
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	bootstrap  = flag.String("bootstrap", "127.0.0.1:9092", "the brokers, separated by commas")
	name       = flag.String("name", "jobs", "the topic and the share group")
	partitions = flag.Int("partitions", 1, "the topic's partitions")
	first      = flag.Int("first", 0, "the id of the first job")
	jobs       = flag.Int("jobs", 0, "how many jobs to write")
	records    = flag.Int("records", 100, "how many jobs a consumer asks for at once")
	workTime   = flag.Duration("work", 0, "how long a worker holds the jobs of one poll")
	consumers  = flag.Int("consumers", 1, "how many consumers share the queue")
	background = context.Background()
)

func main() {
	commands := map[string]func(){"create": create, "fill": fill, "work": work, "drain": drain, "script": script}
	if len(os.Args) < 2 || commands[os.Args[1]] == nil {
		log.Fatal("expected create, fill, work, drain or script")
	}
	check(flag.CommandLine.Parse(os.Args[2:]))
	commands[os.Args[1]]()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// connect returns a client that finds a new leader soon.
func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(*bootstrap, ",")...),
		kgo.MetadataMinAge(250*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)))...)
	check(err)
	return client
}

// join returns a share consumer that fetches only while it is polled, and waits as long as Java's does.
func join(options ...kgo.Opt) *kgo.Client {
	return connect(append(options, kgo.ShareGroup(*name), kgo.ConsumeTopics(*name), kgo.ShareMaxRecords(int32(*records)),
		kgo.MaxConcurrentFetches(0), kgo.FetchMaxWait(500*time.Millisecond))...)
}

// create creates the topic, and lets the group begin at the earliest offset.
func create() {
	client := connect()
	defer client.Close()
	_, err := kadm.NewClient(client).CreateTopic(background, int32(*partitions), -1, nil, *name)
	check(err)
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: *name,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: kmsg.StringPtr("earliest")}},
	}}
	response, err := request.RequestWith(background, client)
	check(err)
	check(kerr.ErrorForCode(response.Resources[0].ErrorCode))
}

// fill writes jobs whose values are their ids, to all partitions and in batches of about 70.
func fill() {
	client := connect(kgo.DefaultProduceTopic(*name), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchMaxBytes(1024), kgo.UnknownTopicRetries(-1))
	defer client.Close()
	for id := *first; id < *first+*jobs; id++ {
		client.Produce(background, kgo.StringRecord(strconv.Itoa(id)), func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(background))
}
