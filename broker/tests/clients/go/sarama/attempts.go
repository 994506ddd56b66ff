package main

import (
	"context"

	"ringlog/broker/tests/clients/go/scenario"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

// scramClient is the adapter that sarama leaves to its users.
type scramClient struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (c *scramClient) Begin(user, password, authorizationID string) error {
	client, err := c.hash.NewClient(user, password, authorizationID)
	if err == nil {
		c.ClientConversation = client.NewConversation()
	}
	return err
}

type bearer string

func (b bearer) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(b)}, nil
}

func secured(attempt scenario.Attempt) ([]string, *sarama.Config) {
	config, settings := configuration(), attempt.Settings
	config.Producer.Retry.Max = 2
	config.Metadata.Retry.Max = 20
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Net.TLS.Enable, config.Net.TLS.Config = true, attempt.TLS()
	sasl := &config.Net.SASL
	sasl.Mechanism = sarama.SASLMechanism(settings["sasl.mechanism"])
	sasl.Enable = sasl.Mechanism != ""
	sasl.User, sasl.Password = settings["sasl.username"], settings["sasl.password"]
	sasl.TokenProvider = bearer(sasl.Password)
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient {
		if sasl.Mechanism == sarama.SASLTypeSCRAMSHA256 {
			return &scramClient{hash: scram.SHA256}
		}
		return &scramClient{hash: scram.SHA512}
	}
	return []string{settings["bootstrap.servers"]}, config
}

func attemptProduce(attempt scenario.Attempt) error {
	producer, err := sarama.NewSyncProducer(secured(attempt))
	if err != nil {
		return err
	}
	defer func() { _ = producer.Close() }()
	value := sarama.StringEncoder(attempt.Topic)
	_, _, err = producer.SendMessage(&sarama.ProducerMessage{Topic: attempt.Topic, Value: value})
	return err
}

// forwarder passes on the values that a member reads.
type forwarder chan []byte

func (forwarder) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (forwarder) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (f forwarder) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		select {
		case f <- message.Value:
		default:
		}
	}
	return nil
}

func attemptConsume(attempt scenario.Attempt) ([]byte, error) {
	addresses, config := secured(attempt)
	group, err := sarama.NewConsumerGroup(addresses, attempt.Group, config)
	if err != nil {
		return nil, err
	}
	defer func() { _ = group.Close() }()
	ctx, cancel := context.WithTimeout(context.Background(), scenario.AttemptTimeMax)
	defer cancel()
	values, ended := make(forwarder, 1), make(chan error, 1)
	go func() { ended <- group.Consume(ctx, []string{attempt.Topic}, values) }()
	select {
	case value := <-values:
		return value, nil
	case err = <-group.Errors():
	case err = <-ended:
	}
	return nil, err
}
