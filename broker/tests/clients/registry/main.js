// Confluent's serializers for Node.js. acceptance/src/registry/clients.rs describes the steps.

const { deepEqual, rejects } = require('node:assert/strict')
const { readFileSync } = require('node:fs')
const protobuf = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
const sr = require('@confluentinc/schemaregistry')

const HEADER = '__value_schema_id'
const FORMATS = {
  AVRO: { Serializer: sr.AvroSerializer, Deserializer: sr.AvroDeserializer },
  JSON: { Serializer: sr.JsonSerializer, Deserializer: sr.JsonDeserializer },
  PROTOBUF: { Serializer: sr.ProtobufSerializer, Deserializer: sr.ProtobufDeserializer },
}

const [url, step] = process.argv.slice(2)
const client = new sr.SchemaRegistryClient({ baseURLs: [url] })
const descriptors = protobuf.fromBinary(FileDescriptorSetSchema, readFileSync('descriptors.pb'))
const Payment = protobuf.createFileRegistry(descriptors).getMessage('shop.Payment')

async function checkClient() {
  const subject = 'node/a b'
  const [narrow, wide, other] = ['int', 'long', 'string'].map(name => ({ schema: `"${name}"` }))
  const first = await client.register(subject, narrow)
  deepEqual(await client.testCompatibility(subject, 1, wide), true)
  deepEqual(await client.testSubjectCompatibility(subject, other), false)
  await rejects(client.register(subject, other), { status: 409 })
  await client.updateCompatibility(subject, 'NONE')
  deepEqual(await client.getCompatibility(subject), 'NONE')
  const second = await client.register(subject, other, true)
  client.clearCaches()
  deepEqual((await client.getBySubjectAndId(subject, first)).schema, narrow.schema)
  deepEqual(await client.getVersion(subject, narrow), 1)
  deepEqual((await client.getLatestSchemaMetadata(subject)).id, second)
  deepEqual(await client.deleteSubjectVersion(subject, 1), 1)
  deepEqual(await client.deleteSubject(subject), [2])
  deepEqual(await client.deleteSubject(subject, true), [1, 2])
  deepEqual((await client.getAllSubjects()).includes(subject), false)
}

async function write({ topic, format, inHeader, reference, referenced, schema, value }) {
  const config = inHeader ? { schemaIdSerializer: sr.HeaderSchemaIdSerializer } : {}
  if (format === 'PROTOBUF') {
    config.autoRegisterSchemas = true
    config.registry = protobuf.createMutableRegistry(Payment)
    value = protobuf.fromJson(Payment, value)
  } else {
    // These serializers cannot register references by themselves.
    const info = schema => ({ schemaType: format, schema: JSON.stringify(schema) })
    const references = [{ name: reference, subject: `${topic}-part`, version: 1 }]
    await client.register(`${topic}-part`, info(referenced))
    await client.register(`${topic}-value`, { ...info(schema), references })
    config.useLatestVersion = true
  }
  const headers = {}
  const serializer = new FORMATS[format].Serializer(client, sr.SerdeType.VALUE, config)
  const payload = await serializer.serialize(topic, value, headers)
  return { payload: payload.toString('base64'), header: headers[HEADER]?.toString('base64') }
}

async function read({ topic, format, message: { payload, header } }) {
  const headers = header ? { [HEADER]: Buffer.from(header, 'base64') } : {}
  const reader = new FORMATS[format].Deserializer(client, sr.SerdeType.VALUE, { validate: true })
  const value = await reader.deserialize(topic, Buffer.from(payload, 'base64'), headers)
  return format === 'PROTOBUF' ? protobuf.toJson(Payment, value) : value
}

async function main() {
  if (step === 'write') await checkClient()
  const cases = JSON.parse(readFileSync('cases.json'))
  console.log(JSON.stringify(await Promise.all(cases.map(step === 'write' ? write : read))))
}

main()
