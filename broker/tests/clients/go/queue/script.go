package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// script prints a transcript like that of broker/tests/clients/queues, for a queue that it creates.
func script() {
	*jobs = 6
	create()
	fill()
	var errors []error
	callback := kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
		if !results.Ok() {
			errors = append(errors, results.Error())
		}
	})
	client := join(callback)
	acknowledge := func(question string, held []*kgo.Record, types ...kgo.AckStatus) {
		for i, job := range held {
			job.Ack(types[i%len(types)])
		}
		check(client.FlushAcks(background))
		fmt.Printf("franz-go: %s\terrors %v\n", question, errors)
	}
	held := take(client, "first poll", 30*time.Second)
	acknowledge("renew", held, kgo.AckRenew)
	acknowledge("accept, release, reject", held, kgo.AckAccept, kgo.AckRelease, kgo.AckReject)
	held = take(client, "second poll", 30*time.Second)
	acknowledge("accept one", held[:min(len(held), 1)], kgo.AckAccept)
	client.Close()
	client = join(callback)
	take(client, "another consumer, after a close", 20*time.Second)
	take(client, "a poll accepts the poll before it", 2*time.Second)
	client.Close()
}

// take polls until jobs come or the time is up, and prints their offsets and delivery counts.
func take(client *kgo.Client, question string, wait time.Duration) (held []*kgo.Record) {
	limited, cancel := context.WithTimeout(background, wait)
	defer cancel()
	for len(held) == 0 && limited.Err() == nil {
		held = client.PollFetches(limited).Records()
	}
	var texts []string
	for _, job := range held {
		texts = append(texts, fmt.Sprintf("%dx%d", job.Offset, job.DeliveryCount()))
	}
	fmt.Printf("franz-go: %s\t%v\n", question, texts)
	return held
}
