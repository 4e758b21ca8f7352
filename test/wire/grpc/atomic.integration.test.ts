import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { credentials, type ServiceError, status } from '@grpc/grpc-js'
import {
  Append,
  AtomicRequest,
  type AtomicResponse,
  ClusterNodeClient,
  CommandRequest,
  type CommandResponse,
  type Operation,
} from '../../../src/base/gen/clusterpb/cluster.ts'
import {
  ConsumeRequest,
  type ConsumeResponse,
  LogClient,
  ProduceRequest,
} from '../../../src/base/gen/log/v1/log.ts'
import { errorInfoOf } from '../../../src/base/net/grpc/error-info.ts'
import { connect } from '../../../src/client/entry.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'

const bytes = (text: string) => Buffer.from(text)

describe('Atomic on a node', () => {
  let cluster: SharedCluster
  let node: ClusterNodeClient
  let log: LogClient
  before(async () => {
    cluster = await sharedCluster({ nodes: 1 })
    node = new ClusterNodeClient(cluster.addresses[0]!, credentials.createInsecure())
    log = new LogClient(cluster.addresses[0]!, credentials.createInsecure())
  })
  after(() => {
    node?.close()
    log?.close()
  })

  const command = (name: string, key: string, ...args: string[]): Operation => ({
    operation: {
      $case: 'command',
      value: CommandRequest.fromPartial({ command: name, key, args: args.map(bytes) }),
    },
  })
  const append = (stream: string, ...values: string[]): Operation =>
    AtomicRequest.fromPartial({
      operations: [
        {
          operation: {
            $case: 'append',
            value: { stream, records: values.map(value => ({ value: bytes(value) })) },
          },
        },
      ],
    }).operations[0]!
  const run = (operations: Operation[], more: Partial<AtomicRequest> = {}) =>
    new Promise<AtomicResponse>((resolve, reject) =>
      node.atomic(AtomicRequest.fromPartial({ operations, ...more }), (error, response) =>
        error === null ? resolve(response) : reject(error),
      ),
    )
  const get = (key: string) => send('GET', key)
  const send = (name: string, ...[key = '', ...args]: string[]) =>
    new Promise<CommandResponse>((resolve, reject) =>
      node.runCommand(
        CommandRequest.fromPartial({ command: name, key, args: args.map(bytes) }),
        (error, response) => (error === null ? resolve(response) : reject(error)),
      ),
    )
  const consume = (stream: string, offset: bigint) =>
    new Promise<ConsumeResponse>((resolve, reject) =>
      log.consume(ConsumeRequest.fromPartial({ stream, offset, linearizable: true }), (error, response) =>
        error === null ? resolve(response) : reject(error),
      ),
    )
  const rejection = (operations: Operation[]) =>
    run(operations).then(
      () => assert.fail('it was applied'),
      (error: ServiceError) => error,
    )

  it('writes keys and appends to a stream of one hash tag as one entry, exactly once despite retries', async () => {
    // As for any producer, only `default` is created on first use. Other streams must exist.
    await assert.rejects(run([append('{u1}orders', 'x')]), { code: status.FAILED_PRECONDITION })
    await new Promise<void>((resolve, reject) =>
      log.produce(ProduceRequest.fromPartial({ record: { value: bytes('first') } }), error =>
        error === null ? resolve() : reject(error),
      ),
    )
    const session = Buffer.concat([Buffer.alloc(6), Buffer.alloc(10, 7)])
    session.writeUIntBE(Date.now(), 0, 6)
    const sent = { session, sequence: 1n, ackedBelow: 1n }
    const key = '{default/0}order'
    const operations = [command('SET', key, '7', 'NX'), append('default', 'a', 'b'), command('GET', key)]
    const first = await run(operations, sent)
    const again = await run(operations, sent)
    assert.deepEqual(
      first.responses.map(({ response }) => response),
      [
        { $case: 'success', value: true },
        { $case: 'count', value: 1n },
        { $case: 'value', value: bytes('7') },
      ],
    )
    assert.deepEqual(again.responses, first.responses)
    assert.equal((await consume('', 2n)).record?.value.toString(), 'b')
    await assert.rejects(consume('', 3n), { code: status.OUT_OF_RANGE })
  })

  it('sends records to the partitions of their keys with by_key, and responds once per append', async () => {
    const client = await connect(cluster.addresses)
    try {
      await client.streams.create('keyed', { partitions: 8 })
      const keys = ['k1', 'k2', 'k3', 'k4', 'k5']
      const produced = await client.produce(
        'keyed',
        keys.map(key => ({ key, value: 'produced' })),
      )
      const records = keys.map(key => ({ key: bytes(key), value: bytes('atomic') }))
      const value = Append.fromPartial({ stream: 'keyed', byKey: true, records })
      const { responses } = await run([
        { operation: { $case: 'append', value } },
        command('INCRBY', 'keyed', '42'),
      ])
      assert.deepEqual(
        responses.slice(1).map(({ response }) => response),
        [{ $case: 'count', value: 42n }],
      )
      const found = []
      for await (const { key, value, partition } of client.consume('keyed'))
        if (value === 'atomic') found.push([key, partition])
      assert.deepEqual(
        found.sort(),
        keys.map((key, i) => [key, produced[i]!.partition]),
      )
    } finally {
      await client.close()
    }
  })

  it('applies nothing when a guard is not met', async () => {
    const error = await rejection([append('default', 'c'), command('SET', '{default/0}order', '8', 'NX')])
    assert.equal(error.code, status.FAILED_PRECONDITION)
    assert.equal(errorInfoOf(error.metadata)?.reason, 'CONDITION_NOT_MET')
    await assert.rejects(consume('', 3n), { code: status.OUT_OF_RANGE })
    const { response } = await get('{default/0}order')
    assert.deepEqual(response, { $case: 'value', value: bytes('7') })
  })

  it('applies nothing in either slot if a condition fails in one', async () => {
    const error = await rejection([command('SET', 'a', '1'), command('SET', 'b', '2', 'XX')])
    assert.equal(errorInfoOf(error.metadata)?.reason, 'CONDITION_NOT_MET')
    assert.notEqual((await get('a')).response?.$case, 'value')
  })

  it('rejects operations that cannot be part of a transaction', async () => {
    for (const operations of [[], [command('PING', '')], [{ operation: undefined }], [command('SET', 'a')]])
      assert.equal((await rejection(operations)).code, status.INVALID_ARGUMENT)
  })

  it('rejects an option that a single command in it cannot have', async () => {
    const session = { session: Buffer.alloc(16, 1), sequence: 1n }
    const own: Partial<CommandRequest>[] = [session, { read: 1 }, { noForward: true }, { hops: 1 }]
    for (const more of own) {
      const plain = CommandRequest.fromPartial({ command: 'SET', key: 'own', args: [bytes('v')] })
      const value: CommandRequest = { ...plain, ...more }
      const rejected = await rejection([{ operation: { $case: 'command', value } }])
      assert.equal(rejected.code, status.INVALID_ARGUMENT)
      assert.match(rejected.details, /set the session and the database on the atomic request/)
    }
  })

  it('reports a revision across shards with which IFREV neither overwrites nor recreates a key', async () => {
    const keys = ['{a}revision', '{b}revision', '{c}revision', '{d}revision']
    const post = async (path: string, body: unknown) => {
      const request = { method: 'POST', headers: { 'content-type': 'application/json' } }
      const url = `http://${cluster.addresses[0]}${path}`
      const response = await fetch(url, { ...request, body: JSON.stringify(body) })
      return ((await response.json()) as { readonly revision: number }).revision
    }
    const writes = keys.map(key => ['SET', key, 'old'])
    const atomic = await run(keys.map(key => command('SET', key, 'old')))
    const revisions = [
      atomic.revision,
      ...atomic.responses.map(({ revision }) => revision),
      (await send('MGET', ...keys)).revision,
      (await send('EXISTS', ...keys)).revision,
      await post('/command', { command: ['MGET', ...keys] }),
      await post('/atomic', { operations: writes }),
    ]
    assert.deepEqual(new Set(revisions.map(Number)), new Set([1]))
    await send('DEL', keys[0]!)
    for (const key of keys)
      assert.deepEqual((await send('SET', key, 'new', 'IFREV', '1')).response, {
        $case: 'success',
        value: false,
      })
  })
})
