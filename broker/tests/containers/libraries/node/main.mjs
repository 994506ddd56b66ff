// See ../../libraries.py.
import { KafkaContainer } from "@testcontainers/kafka";
import kafkajs from "kafkajs";

const container = await new KafkaContainer(process.argv[2]).start();
try {
  const brokers = [`${container.getHost()}:${container.getMappedPort(9093)}`];
  const kafka = new kafkajs.Kafka({ brokers, logLevel: kafkajs.logLevel.NOTHING });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic: "trial", messages: [{ value: "default" }] });
  await producer.disconnect();

  const consumer = kafka.consumer({ groupId: "trial" });
  await consumer.connect();
  await consumer.subscribe({ topic: "trial", fromBeginning: true });
  const { message } = await new Promise((eachMessage) => consumer.run({ eachMessage }));
  console.log(message.value.toString());
  await consumer.disconnect();
} finally {
  await container.stop();
}
