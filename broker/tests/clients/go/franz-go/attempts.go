package main

import (
	"context"

	"ringlog/broker/tests/clients/go/scenario"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func secured(attempt scenario.Attempt, options ...kgo.Opt) (*kgo.Client, error) {
	settings := attempt.Settings
	options = append(options,
		kgo.SeedBrokers(settings["bootstrap.servers"]), kgo.DialTLSConfig(attempt.TLS()))
	user, secret := settings["sasl.username"], settings["sasl.password"]
	switch settings["sasl.mechanism"] {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: user, Pass: secret}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: secret}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: secret}.AsSha512Mechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: secret}.AsMechanism()))
	}
	return kgo.NewClient(options...)
}

// attempting runs `act` with a client that has logged in. A producer or a consumer would repeat a
// failed login until its time is up.
func attempting(
	attempt scenario.Attempt, act func(context.Context, *kgo.Client) error, options ...kgo.Opt,
) error {
	ctx, cancel := context.WithTimeout(context.Background(), scenario.AttemptTimeMax)
	defer cancel()
	client, err := secured(attempt, options...)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.Ping(ctx); err != nil {
		return err
	}
	return act(ctx, client)
}

func attemptProduce(attempt scenario.Attempt) error {
	return attempting(attempt, func(ctx context.Context, client *kgo.Client) error {
		record := &kgo.Record{Topic: attempt.Topic, Value: []byte(attempt.Topic)}
		return client.ProduceSync(ctx, record).FirstErr()
	})
}

func attemptConsume(attempt scenario.Attempt) (value []byte, err error) {
	err = attempting(attempt, func(ctx context.Context, client *kgo.Client) error {
		for {
			fetches := client.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				return err
			}
			if records := fetches.Records(); len(records) > 0 {
				value = records[0].Value
				return nil
			}
		}
	}, kgo.ConsumerGroup(attempt.Group), kgo.ConsumeTopics(attempt.Topic))
	return value, err
}
