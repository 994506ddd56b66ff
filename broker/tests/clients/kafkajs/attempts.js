// Writes and reads with TLS and SASL: `node attempts.js --attempts FILE`.
// broker/tests/clients/README.md describes the file and the output.

'use strict'

const { readFileSync } = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, Partitioners, logLevel } = require('kafkajs')

const TIME_MAX_MS = 30000
const linesOf = path => readFileSync(path, 'utf8').trim().split('\n')

function secured(file) {
  const settings = Object.fromEntries(linesOf(file).map(line => line.split(/=(.*)/)))
  const content = name => settings[name] && readFileSync(settings[name])
  const password = settings['sasl.password']
  return new Kafka({
    brokers: [settings['bootstrap.servers']],
    logLevel: logLevel.NOTHING,
    connectionTimeout: TIME_MAX_MS,
    ssl: {
      ca: content('ssl.ca.location'),
      cert: content('ssl.certificate.location'),
      key: content('ssl.key.location'),
    },
    sasl: settings['sasl.mechanism'] && {
      mechanism: settings['sasl.mechanism'],
      username: settings['sasl.username'],
      password,
      oauthBearerProvider: async () => ({ value: password }),
    },
  })
}

async function produce(producer, topic) {
  await producer.connect()
  await producer.send({ topic, messages: [{ value: topic }] })
  return 'written'
}

async function consume(consumer, topic) {
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  return new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, event => reject(event.payload.error))
    consumer.run({ eachMessage: async ({ message }) => resolve(`read ${message.value}`) }).catch(reject)
  })
}

async function main() {
  for (const line of linesOf(process.argv[3])) {
    const [action, topic, groupId, file] = line.split('\t')
    const [attempt, client] =
      action === 'produce'
        ? [produce, secured(file).producer({ createPartitioner: Partitioners.DefaultPartitioner })]
        : [consume, secured(file).consumer({ groupId, maxWaitTimeInMs: 100 })]
    const named = error => error.type ?? error.cause?.type ?? error.name
    const outcome = attempt(client, topic).catch(named)
    console.log('outcome:', await Promise.race([outcome, sleep(TIME_MAX_MS, 'timed out')]))
    await client.disconnect()
  }
  process.exit(0)
}

main()
