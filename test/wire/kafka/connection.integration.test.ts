/** Version negotiation, SASL and access rules, on a server with a fake node. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it, type TestContext } from 'node:test'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { AccessControl } from '../../../src/wire/auth/access.ts'
import { loadRules } from '../../../src/wire/auth/casbin.ts'
import { readUsers } from '../../../src/wire/auth/rules/users.ts'
import { apiVersionsSchema } from '../../../src/wire/kafka/api-versions.ts'
import { apis } from '../../../src/wire/kafka/apis.ts'
import { errorCodes } from '../../../src/wire/kafka/errors.ts'
import { findCoordinatorSchema } from '../../../src/wire/kafka/groups/schemas.ts'
import { saslAuthenticateSchema, saslHandshakeSchema } from '../../../src/wire/kafka/sasl.ts'
import { createTopicsSchema } from '../../../src/wire/kafka/topics/create-topics.ts'
import { deleteTopicsSchema } from '../../../src/wire/kafka/topics/delete-topics.ts'
import { metadataSchema } from '../../../src/wire/kafka/topics/metadata.ts'
import type { ServerOptions } from '../../../src/wire/shared/options.ts'
import { startServer } from '../grpc/harness.ts'
import { decodeResponse, encodeRequest, framed, RawKafkaClient } from './raw-client.ts'

async function start(t: TestContext, options: Partial<ServerOptions> = {}) {
  const harness = await startServer(5_000, {}, options)
  t.after(async () => {
    await harness.close()
    assert.deepEqual(harness.unexpected, [])
  })
  return { ...harness, connect: () => RawKafkaClient.connect(harness.address) }
}

const topicOf = async (client: RawKafkaClient, name: string) =>
  (await client.call(metadataSchema, { topics: [{ name }], includeTopicAuthorizedOperations: true }))
    .topics[0]!

describe('a Kafka connection', () => {
  it('returns its versions to a client that is too new, and stays usable', async t => {
    const client = await (await start(t)).connect()
    const response = decodeResponse(
      apiVersionsSchema,
      0,
      await client.exchange(encodeRequest(apiVersionsSchema, 9, {})),
    )
    assert.equal(response.errorCode, errorCodes.UNSUPPORTED_VERSION)
    assert.deepEqual(response.apiKeys, (await client.call(apiVersionsSchema, {})).apiKeys)
  })

  it('responds to the requests before an invalid one, runs none after it, and logs the reason', async t => {
    const node = await start(t)
    const cases: readonly (readonly [Buffer, RegExp])[] = [
      [encodeRequest({ ...apiVersionsSchema, key: 4 }, 0, {}), /API key 4 is not supported/],
      [
        encodeRequest(metadataSchema, 14, { topics: null }),
        /Metadata version 14 is not supported: expected 0 to 13/,
      ],
      [framed(encodeRequest(metadataSchema, 1, { topics: [] }).subarray(4, -1)), /invalid Kafka request/],
      [Buffer.from('7fffffff', 'hex'), /the limit is 104857600/],
      [
        encodeRequest(saslAuthenticateSchema, 1, { authBytes: Buffer.alloc(16 * 1024 * 1024) }),
        /the limit for SaslAuthenticate is 16777216/,
      ],
    ]
    for (const [input, reason] of cases) {
      const client = await node.connect()
      const [before, invalid] = await Promise.allSettled([
        client.call(apiVersionsSchema, {}),
        client.exchange(input),
        client.call(createTopicsSchema, { topics: [{ name: 'late' }] }),
      ])
      assert.deepEqual([before.status, invalid.status], ['fulfilled', 'rejected'])
      assert.match(node.rejections.at(-1)!.why, reason)
    }
    assert.deepEqual(node.service.streams.list(), [])
  })

  it('advertises the versions that the reference lists', async t => {
    const page = readFileSync(join(import.meta.dirname, '../../../docs/reference/kafka.md'), 'utf8')
    const listed = [...page.matchAll(/\| (\w+) \| (\d+–\d+)/g)].map(([, name, range]) => `${name} ${range}`)
    const { apiKeys } = await (await (await start(t)).connect()).call(apiVersionsSchema, {})
    const advertised = apiKeys.map(
      each => `${apis.get(each.apiKey)!.schema.name} ${each.minVersion}–${each.maxVersion}`,
    )
    assert.deepEqual(advertised.sort(), listed.sort())
  })

  it('names brokers and coordinators by the addresses on the side of the client', async t => {
    const addresses = { address: '10.0.0.1:8080', clientAddress: 'one.example:8080' }
    for (const [network, host] of [
      ['127.0.0.0/8', '10.0.0.1'],
      ['10.0.0.0/8', 'one.example'],
    ] as const) {
      const client = await (
        await start(t, { advertise: { ...addresses, internalNetworks: [network] } })
      ).connect()
      assert.equal((await client.call(metadataSchema, { topics: [] })).brokers[0]!.host, host)
      assert.equal((await client.call(findCoordinatorSchema, { key: 'group' }, 3)).host, host)
    }
  })

  it('creates topics as the settings say', async t => {
    const off = await start(t, {
      kafka: { autoCreatesTopics: false, defaultPartitions: 1, groupDelayMs: 0, sessionTimeoutMs: 45_000 },
    })
    for (const name of ['new', 'default'])
      assert.equal(
        (await topicOf(await off.connect(), name)).errorCode,
        errorCodes.UNKNOWN_TOPIC_OR_PARTITION,
      )
    const on = await start(t, {
      kafka: { autoCreatesTopics: true, defaultPartitions: 3, groupDelayMs: 0, sessionTimeoutMs: 45_000 },
    })
    assert.equal((await topicOf(await on.connect(), 'new')).partitions.length, 3)
  })

  it('fails a login on a node without users', async t => {
    assert.equal(
      await (await (await start(t)).connect()).login('ada', 'secret'),
      errorCodes.SASL_AUTHENTICATION_FAILED,
    )
  })
})

describe('a Kafka connection to a node with users', () => {
  const users = readUsers(lineFor('ada', 'secret'))
  const startGuarded = async (t: TestContext) => {
    const rules = await loadRules(null, 'p, ada, stream:own*, admin\np, ada, stream:shared*, consume')
    assert.ok(users.ok && rules.ok)
    const access = new AccessControl({ users: users.value, rules: rules.value }, [], () => {})
    t.after(() => access.close())
    return start(t, { access })
  }

  it('serves nothing before a login', async t => {
    const client = await (await startGuarded(t)).connect()
    assert.equal((await topicOf(client, 'own')).errorCode, errorCodes.TOPIC_AUTHORIZATION_FAILED)
    const { topics } = await client.call(metadataSchema, { topics: null })
    assert.deepEqual(
      topics.map(({ errorCode, name }) => [errorCode, name?.slice(0, 6)]),
      [[errorCodes.TOPIC_AUTHORIZATION_FAILED, 'NOAUTH']],
    )
  })

  it('accepts a raw token after version 0 of the handshake', async t => {
    const node = await startGuarded(t)
    const login = async (token: string) => {
      const client = await node.connect()
      await client.call(saslHandshakeSchema, { mechanism: 'PLAIN' }, 0)
      assert.equal((await client.exchange(framed(Buffer.from(token)))).length, 0)
      return client
    }
    assert.equal((await topicOf(await login('ada\0ada\0secret'), 'own')).errorCode, 0)
    for (const token of ['\0ada\0guess', 'root\0ada\0secret', 'ada secret'])
      await assert.rejects(login(token), /closed/)
    await assert.rejects(login('\0'.repeat(65_537)), /closed/)
    assert.match(node.rejections.at(-1)!.why, /token has more than 65536 bytes/)
  })

  it('closes after another mechanism, a token out of turn or a wrong password', async t => {
    const node = await startGuarded(t)
    const [scram, early, wrong] = [await node.connect(), await node.connect(), await node.connect()]
    assert.deepEqual(await scram.call(saslHandshakeSchema, { mechanism: 'SCRAM-SHA-256' }), {
      errorCode: errorCodes.UNSUPPORTED_SASL_MECHANISM,
      mechanisms: ['PLAIN'],
    })
    const authBytes = Buffer.from('\0ada\0secret')
    assert.equal(
      (await early.call(saslAuthenticateSchema, { authBytes })).errorCode,
      errorCodes.ILLEGAL_SASL_STATE,
    )
    assert.equal(await wrong.login('ada', 'secret'), 0)
    assert.equal(await wrong.login('ada', 'guess'), errorCodes.SASL_AUTHENTICATION_FAILED)
    await Promise.all([scram.closed, early.closed, wrong.closed])
  })

  it('lists, creates and deletes only the topics that the rules allow', async t => {
    const node = await startGuarded(t)
    const { streams } = node.service
    for (const name of ['shared', 'hidden'])
      await streams.create({ name, partitions: 1, retentionMs: null, retentionBytes: null, ifMissing: false })
    const client = await node.connect()
    assert.equal(await client.login('ada', 'secret'), 0)
    const denied = errorCodes.TOPIC_AUTHORIZATION_FAILED
    const expected = {
      own: 0,
      shared: 0,
      shared2: errorCodes.UNKNOWN_TOPIC_OR_PARTITION,
      hidden: denied,
      hidden2: denied,
    }
    for (const [name, errorCode] of Object.entries(expected))
      assert.equal((await topicOf(client, name)).errorCode, errorCode, name)
    assert.equal((await topicOf(client, 'shared')).topicAuthorizedOperations, 0b101_0000_1000)
    const all = await client.call(metadataSchema, { topics: null })
    assert.deepEqual(all.topics.map(({ name }) => name).sort(), ['own', 'shared'])
    for (const validateOnly of [true, false]) {
      const { topics } = await client.call(createTopicsSchema, {
        topics: [{ name: 'shared2' }],
        validateOnly,
      })
      assert.equal(topics[0]!.errorCode, denied)
    }
    const { responses } = await client.call(deleteTopicsSchema, { topicNames: ['own', 'shared'] }, 5)
    assert.deepEqual(
      responses.map(({ errorCode }) => errorCode),
      [0, denied],
    )
    assert.deepEqual(
      streams.list().map(({ name }) => name),
      ['shared', 'hidden'],
    )
  })
})
