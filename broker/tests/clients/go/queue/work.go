package main

import (
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// work does jobs until it is killed. For each partition of a poll it prints two lines, with times in
// milliseconds since 1970. The first is written before the acknowledgement is sent.
//
//	did PARTITION POLL-BEGAN POLL-ENDED ID ID ...
//	confirmed PARTITION TIME    or    refused PARTITION TIME
func work() {
	var lock sync.Mutex
	results := map[int32]error{}
	client := join(kgo.ShareMaxRecordsStrict(), kgo.ShareAckCallback(func(_ *kgo.Client, all kgo.ShareAckResults) {
		lock.Lock()
		defer lock.Unlock()
		for _, result := range all {
			if results[result.Partition] == nil {
				results[result.Partition] = result.Err
			}
		}
	}))
	for {
		began := time.Now().UnixMilli()
		fetches := client.PollFetches(background)
		ended := time.Now().UnixMilli()
		fetches.EachError(func(_ string, partition int32, err error) { log.Printf("fetch %d: %v", partition, err) })
		ids := map[int32][]byte{}
		fetches.EachRecord(func(job *kgo.Record) { ids[job.Partition] = append(append(ids[job.Partition], ' '), job.Value...) })
		for partition, list := range ids {
			fmt.Printf("did %d %d %d%s\n", partition, began, ended, list)
		}
		time.Sleep(*workTime)

		lock.Lock()
		clear(results)
		lock.Unlock()
		client.MarkAcks(kgo.AckAccept)
		check(client.FlushAcks(background))
		lock.Lock()
		for partition := range ids {
			outcome := "confirmed"
			if err, isAnswered := results[partition]; err != nil || !isAnswered {
				outcome = "refused"
				log.Printf("acknowledge %d: %v", partition, err)
			}
			fmt.Printf("%s %d %d\n", outcome, partition, time.Now().UnixMilli())
		}
		lock.Unlock()
	}
}
