package main

import (
	"context"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// drain keeps its consumers in the group until its input ends. For each number on its input, they
// take and accept that many jobs. It then prints the seconds that this took, the consumers that got
// jobs, and the faults: errors, redeliveries, and surplus or missing jobs.
func drain() {
	var faults atomic.Int64
	fault := func(err error) {
		if err != nil && err != context.Canceled {
			log.Print(err)
			faults.Add(1)
		}
	}
	clients := make([]*kgo.Client, *consumers)
	for i := range clients {
		clients[i] = join(kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { fault(results.Error()) }))
	}
	for wanted := int64(0); ; {
		if _, err := fmt.Scan(&wanted); err != nil {
			break
		}
		round, end := context.WithTimeout(background, 2*time.Minute)
		var done, busy atomic.Int64
		began := time.Now()
		each(clients, func(client *kgo.Client) {
			own := 0
			for round.Err() == nil {
				// Each poll accepts the jobs of the poll before it.
				fetches := client.PollFetches(round)
				fetches.EachError(func(_ string, _ int32, err error) { fault(err) })
				fetches.EachRecord(func(job *kgo.Record) {
					if job.DeliveryCount() > 1 {
						faults.Add(1)
					}
				})
				own += fetches.NumRecords()
				if done.Add(int64(fetches.NumRecords())) >= wanted {
					end()
				}
			}
			client.MarkAcks(kgo.AckAccept)
			busy.Add(int64(min(own, 1)))
		})
		// The last acknowledgements may wait behind a fetch of the empty queue, so the clock stops here.
		seconds := time.Since(began).Seconds()
		each(clients, func(client *kgo.Client) { check(client.FlushAcks(background)) })
		fmt.Println(seconds, busy.Load(), faults.Swap(0)+max(done.Load()-wanted, wanted-done.Load()))
	}
	each(clients, (*kgo.Client).Close)
}

// each calls a function for all clients at once, and waits for the calls.
func each(clients []*kgo.Client, call func(*kgo.Client)) {
	var group sync.WaitGroup
	for _, client := range clients {
		group.Go(func() { call(client) })
	}
	group.Wait()
}
