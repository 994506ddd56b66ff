// Confluent's serializers for Go. acceptance/src/registry/clients.rs describes the steps.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	sr "github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/rest"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type message struct {
	Payload []byte `json:"payload"`
	Header  []byte `json:"header,omitempty"`
}

type testCase struct {
	Topic, Format, Reference string
	InHeader                 bool
	Referenced, Schema       json.RawMessage
	Value                    map[string]any
	Message                  message
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal[T any](found, expected T) {
	if !reflect.DeepEqual(found, expected) {
		panic(fmt.Sprintf("found %v, expected %v", found, expected))
	}
}

func checkClient(client sr.Client) {
	subject := "go/a b"
	narrow := sr.SchemaInfo{Schema: `"int"`}
	other := sr.SchemaInfo{Schema: `"string"`}
	first := must(client.Register(subject, narrow, false))
	equal(must(client.TestCompatibility(subject, 1, sr.SchemaInfo{Schema: `"long"`})), true)
	equal(must(client.TestSubjectCompatibility(subject, other)), false)
	_, refusal := client.Register(subject, other, false)
	equal(refusal.(*rest.Error).Code, 40901)
	must(client.UpdateCompatibility(subject, sr.None))
	equal(must(client.GetCompatibility(subject)), sr.None)
	second := must(client.Register(subject, other, true))
	check(client.ClearCaches())
	equal(must(client.GetBySubjectAndID(subject, first)).Schema, narrow.Schema)
	equal(must(client.GetVersion(subject, narrow, false)), 1)
	equal(must(client.GetLatestSchemaMetadata(subject)).ID, second)
	equal(must(client.GetAllVersions(subject)), []int{1, 2})
	equal(must(client.DeleteSubjectVersion(subject, 1, false)), 1)
	equal(must(client.DeleteSubject(subject, false)), []int{2})
	equal(must(client.DeleteSubject(subject, true)), []int{1, 2})
	equal(slices.Contains(must(client.GetAllSubjects()), subject), false)
}

func newPayment() proto.Message {
	var files descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile("descriptors.pb")), &files))
	types := dynamicpb.NewTypes(must(protodesc.NewFiles(&files)))
	return must(types.FindMessageByName("shop.Payment")).New().Interface()
}

// register is for the serializers that cannot register references by themselves.
func register(client sr.Client, c testCase, config *serde.SerializerConfig) {
	info := sr.SchemaInfo{SchemaType: c.Format, Schema: string(c.Referenced)}
	must(client.Register(c.Topic+"-part", info, false))
	info.Schema = string(c.Schema)
	info.References = []sr.Reference{{Name: c.Reference, Subject: c.Topic + "-part", Version: 1}}
	must(client.Register(c.Topic+"-value", info, false))
	config.AutoRegisterSchemas = false
	config.UseLatestVersion = true
}

func write(client sr.Client, c testCase) any {
	send := func(serializer serde.Serializer, base *serde.BaseSerializer, value any) message {
		if !c.InHeader {
			return message{Payload: must(serializer.Serialize(c.Topic, value))}
		}
		base.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
		headers, payload, err := serializer.SerializeWithHeaders(c.Topic, value)
		check(err)
		return message{Payload: payload, Header: headers[0].Value}
	}
	switch c.Format {
	case "AVRO":
		config := avrov2.NewSerializerConfig()
		register(client, c, &config.SerializerConfig)
		writer := must(avrov2.NewSerializer(client, serde.ValueSerde, config))
		return send(writer, &writer.BaseSerializer, &c.Value)
	case "JSON":
		config := jsonschema.NewSerializerConfig()
		register(client, c, &config.SerializerConfig)
		writer := must(jsonschema.NewSerializer(client, serde.ValueSerde, config))
		return send(writer, &writer.BaseSerializer, &c.Value)
	default:
		payment := newPayment()
		check(protojson.Unmarshal(must(json.Marshal(c.Value)), payment))
		writer := must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig()))
		return send(writer, &writer.BaseSerializer, payment)
	}
}

func read(client sr.Client, c testCase) any {
	var headers []kafka.Header
	if c.InHeader {
		headers = []kafka.Header{{Key: "__value_schema_id", Value: c.Message.Header}}
	}
	var reader serde.Deserializer
	var value any = &map[string]any{}
	switch c.Format {
	case "AVRO":
		reader = must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
	case "JSON":
		config := jsonschema.NewDeserializerConfig()
		config.EnableValidation = true
		reader = must(jsonschema.NewDeserializer(client, serde.ValueSerde, config))
	default:
		reader = must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		value = newPayment()
	}
	check(reader.DeserializeWithHeadersInto(c.Topic, headers, c.Message.Payload, value))
	if payment, ok := value.(proto.Message); ok {
		return json.RawMessage(must(protojson.Marshal(payment)))
	}
	return value
}

func main() {
	client := must(sr.NewClient(sr.NewConfig(os.Args[1])))
	step := read
	if os.Args[2] == "write" {
		checkClient(client)
		step = write
	}
	var cases []testCase
	check(json.Unmarshal(must(os.ReadFile("cases.json")), &cases))
	var answers []any
	for _, c := range cases {
		answers = append(answers, step(client, c))
	}
	check(json.NewEncoder(os.Stdout).Encode(answers))
}
