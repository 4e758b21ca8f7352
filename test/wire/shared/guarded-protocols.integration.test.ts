import assert from 'node:assert/strict'
import { connect as connectTo } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { credentials, Metadata, type ServiceError, status } from '@grpc/grpc-js'
import {
  AtomicRequest,
  type AtomicResponse,
  ClusterNodeClient,
  CommandRequest,
  HeartbeatRequest,
  Operation,
} from '../../../src/base/gen/clusterpb/cluster.ts'
import { ConsumeRequest, LogClient, ProduceRequest } from '../../../src/base/gen/log/v1/log.ts'
import {
  AdminClient,
  InstallImageRequest,
  ReportProgressRequest,
  WriteImageRequest,
} from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { PeerClient } from '../../../src/base/gen/roundhouse/v1/peer.ts'
import { StreamsClient } from '../../../src/base/gen/roundhouse/v1/streams.ts'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { atomicReply, operationsOf } from '../../../src/core/commands/server/atomic.ts'
import { nil } from '../../../src/core/commands/shared/replies.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { AccessControl, type AccessFiles } from '../../../src/wire/auth/access.ts'
import { loadRules } from '../../../src/wire/auth/casbin.ts'
import { peerHeader, proofOf } from '../../../src/wire/auth/peer-proof.ts'
import { readUsers } from '../../../src/wire/auth/rules/users.ts'
import { type Harness, startServer } from '../grpc/harness.ts'

const policy = `
p, alice, stream:orders, consume
p, bob, stream:orders, produce
p, readers, key:a*, read
p, writers, key:a*, write
g, rita, readers
g, will, writers
p, ops, cluster, admin
p, anonymous, key:public, read
p, anonymous, geo:public, write
`
const names = ['alice', 'bob', 'rita', 'will', 'ops', 'idle']
const secret = 'a secret that nodes share'

/** The error code of a rejected request, or `ok` if the request reaches the node. */
type Outcome = 'ok' | 'PERMISSION_DENIED' | 'UNAUTHENTICATED'

const usersText = names.map(name => lineFor(name, `${name}'s`)).join('\n')

async function files(text = policy): Promise<AccessFiles> {
  const users = readUsers(usersText)
  const rules = await loadRules(null, text)
  assert.ok(users.ok && rules.ok)
  return { users: users.value, rules: rules.value }
}

function basic(user: string, password = `${user}'s`): string {
  return `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`
}

function metadataOf(user: string | null): Metadata {
  const metadata = new Metadata()
  if (user === 'node') metadata.set(peerHeader, proofOf(secret))
  else if (user === 'forger') metadata.set(peerHeader, proofOf('a guess'))
  else if (user === 'certificate') metadata.set(peerHeader, 'certificate')
  else if (user === 'wrong') metadata.set('authorization', basic('rita', 'a guess'))
  else if (user !== null) metadata.set('authorization', basic(user))
  return metadata
}

describe('access rules', () => {
  let harness: Harness
  let access: AccessControl
  let clients: {
    node: ClusterNodeClient
    log: LogClient
    admin: AdminClient
    streams: StreamsClient
    peer: PeerClient
  }
  const rejected: string[] = []

  before(async () => {
    access = new AccessControl(await files(), [proofOf(secret)], ({ event, who, what }) => {
      if (event === 'refusal') rejected.push(`${who}: ${what}`)
    })
    harness = await startServer(5000, {}, { access })
    const retention = { retentionMs: null, retentionBytes: null }
    await harness.service.streams.create({ name: 'orders', partitions: 1, ifMissing: true, ...retention })
    const { address } = harness
    const insecure = credentials.createInsecure()
    clients = {
      node: new ClusterNodeClient(address, insecure),
      log: new LogClient(address, insecure),
      admin: new AdminClient(address, insecure),
      streams: new StreamsClient(address, insecure),
      peer: new PeerClient(address, insecure),
    }
  })
  after(async () => {
    for (const client of Object.values(clients)) client.close()
    access.close()
    await harness.close()
  })

  type Done = (error: ServiceError | null) => void
  const command =
    (command: string, key: string, ...args: string[]) =>
    (metadata: Metadata, done: Done) =>
      clients.node.runCommand(
        CommandRequest.fromPartial({ command, key, args: args.map(each => Buffer.from(each)) }),
        metadata,
        done,
      )
  const calls: Readonly<Record<string, (metadata: Metadata, done: Done) => unknown>> = {
    get: command('GET', 'a1'),
    'get of another key': command('GET', 'b1'),
    set: command('SET', 'a1', 'v'),
    'set that reads': command('SET', 'a1', 'v', 'GET'),
    public: command('GET', 'public'),
    atomic: (metadata, done) =>
      clients.node.atomic(
        AtomicRequest.fromPartial({
          operations: [
            {
              operation: { $case: 'command', value: { command: 'SET', key: 'a1', args: [Buffer.from('v')] } },
            },
          ],
        }),
        metadata,
        done,
      ),
    forwarded: (metadata, done) =>
      clients.node.runCommand(
        CommandRequest.fromPartial({ command: 'GET', key: 'a1', hops: 1 }),
        metadata,
        done,
      ),
    produce: (metadata, done) =>
      clients.log.produce(
        ProduceRequest.fromPartial({ stream: 'orders', record: { value: Buffer.from('v') } }),
        metadata,
        done,
      ),
    consume: (metadata, done) =>
      clients.log.consume(ConsumeRequest.fromPartial({ stream: 'orders' }), metadata, done),
    'create stream': (metadata, done) =>
      clients.streams.create(
        { name: 'orders', partitions: 1, ifMissing: true, kafkaConfigs: {} },
        metadata,
        done,
      ),
    status: (metadata, done) => clients.admin.status({}, metadata, done),
    leave: (metadata, done) =>
      clients.admin.leave({ nodeId: 'n9', otherNodeIds: [], allowUnderReplicated: false }, metadata, done),
    report: (metadata, done) =>
      clients.admin.reportProgress(ReportProgressRequest.fromPartial({ kind: 'backup' }), metadata, done),
    upload: (metadata, done) => clients.admin.writeImage(WriteImageRequest.create(), metadata, done),
    // The image has keys, which an administrator may not write without further rights.
    install: (metadata, done) => clients.admin.installImage(InstallImageRequest.create(), metadata, done),
    heartbeat: (metadata, done) =>
      clients.node.heartbeat(HeartbeatRequest.fromPartial({ self: { nodeId: 'n2' } }), metadata, done),
    ask: (metadata, done) =>
      clients.peer.ask(
        { from: { clusterId: 'c1', nodeId: 'n2', storeId: 's', lane: '' }, method: 'm', body: '{}' },
        metadata,
        done,
      ),
  }

  /** The only operations that each user may perform. */
  const allowed: Readonly<Record<string, readonly string[]>> = {
    alice: ['consume'],
    bob: ['produce'],
    rita: ['get'],
    will: ['set', 'atomic'],
    ops: ['status', 'leave', 'report', 'upload'],
    idle: [],
    node: Object.keys(calls),
  }
  const outcomeOf = (name: string, user: string | null): Promise<Outcome> =>
    new Promise(resolve => {
      calls[name]!(metadataOf(user), error => {
        const isRejected = error?.code === status.PERMISSION_DENIED || error?.code === status.UNAUTHENTICATED
        resolve(isRejected ? (status[error.code] as Outcome) : 'ok')
      })
    })

  for (const [user, may] of Object.entries(allowed))
    it(`let ${user} do ${may.length === 0 ? 'nothing' : may.length > 5 ? 'everything' : may.join(' and ')} over gRPC`, async () => {
      for (const name of Object.keys(calls))
        assert.equal(
          await outcomeOf(name, user),
          may.includes(name) ? 'ok' : 'PERMISSION_DENIED',
          `${user}: ${name}`,
        )
    })

  /** Sends the transactions on one StreamAtomic call, and returns the error code of each, or `ok`. */
  async function streamAtomic(user: string | null, ...transactions: Operation[][]): Promise<string[]> {
    const stream = clients.node.streamAtomic(metadataOf(user))
    for (const operations of transactions) stream.write(AtomicRequest.create({ operations }))
    stream.end()
    const codes: string[] = []
    for await (const { responses } of stream as AsyncIterable<AtomicResponse>) {
      codes.push(responses[0]!.code || 'ok')
    }
    return codes
  }

  it('apply to each operation of each transaction on StreamAtomic', async () => {
    const { service } = harness
    const set = (key: string) =>
      Operation.create({
        operation: { $case: 'command', value: { command: 'SET', key, args: [Buffer.from('v')] } },
      })
    const get = Operation.create({ operation: { $case: 'command', value: { command: 'GET', key: 'a1' } } })
    const records = [{ key: Buffer.from('k'), value: Buffer.from('v') }]
    const append = (byKey: boolean) =>
      Operation.create({ operation: { $case: 'append', value: { stream: 'orders', records, byKey } } })
    const transactions = [
      [set('a1'), set('b1')],
      [set('a1')],
      [set('a1'), get],
      [set('a1'), append(false)],
      [get],
      [append(false)],
      [append(true)],
    ]
    const permitted = { will: [1], rita: [4], bob: [5, 6], alice: [], idle: [] } as Record<string, number[]>
    const { onExecute } = service
    service.onExecute = async ({ args }) => ({
      reply: atomicReply(operationsOf(args).map(() => nil)),
      revision: 1,
      lagMs: 0,
    })
    try {
      for (const [user, indexes] of Object.entries(permitted)) {
        service.calls.length = 0
        const expected = transactions.map((_, i) => (indexes.includes(i) ? 'ok' : 'DENIED'))
        assert.deepEqual(await streamAtomic(user, ...transactions), expected, user)
        assert.equal(service.calls.length, indexes.length, user)
      }
      service.calls.length = 0
      await assert.rejects(streamAtomic('wrong', [get]), { code: status.UNAUTHENTICATED })
      assert.deepEqual(await streamAtomic(null, [set('a1')]), ['DENIED'])
      assert.deepEqual(service.calls, [])
    } finally {
      service.onExecute = onExecute
    }
  })

  it('reject a wrong password for every request', async () => {
    for (const name of Object.keys(calls))
      if (name !== 'heartbeat' && name !== 'ask')
        assert.equal(await outcomeOf(name, 'wrong'), 'UNAUTHENTICATED', name)
  })

  it('treat a caller as a node only if it proves to be one', async () => {
    for (const user of [null, 'forger', 'certificate'])
      for (const name of Object.keys(calls))
        assert.equal(
          await outcomeOf(name, user),
          name === 'public' ? 'ok' : 'PERMISSION_DENIED',
          `${user}: ${name}`,
        )
  })

  const http = async (path: string, user: string | null, method = 'GET', body?: string) => {
    const headers =
      user === null ? {} : { authorization: user === 'wrong' ? basic('rita', 'no') : basic(user) }
    const response = await fetch(`http://${harness.address}${path}`, {
      method,
      headers,
      ...(body === undefined ? {} : { body }),
    })
    await response.arrayBuffer()
    return response.status
  }

  it('apply to HTTP routes', async () => {
    const isRejected = async (...request: Parameters<typeof http>) =>
      [401, 403].includes(await http(...request))
    assert.equal(await isRejected('/kv/a1', 'rita'), false)
    assert.equal(await http('/kv/b1', 'rita'), 403)
    assert.equal(await http('/kv/a1', 'wrong'), 401)
    assert.equal(await http('/kv/a1', 'rita', 'PUT', 'v'), 403)
    assert.equal(await http('/command', 'rita', 'POST', '{"command":"SET a1 v"}'), 403)
    assert.equal(await http('/watch?key=b1', 'rita'), 403)
    for (const path of [
      '/metrics',
      '/status',
      '/nodes',
      '/shards',
      '/rebalance',
      '/rebalance/plan',
      '/pins',
      '/events',
      '/admin-data',
      '/readyz?verbose',
    ]) {
      assert.equal(await http(path, 'rita'), 403, path)
      assert.equal(await isRejected(path, 'ops'), false, path)
    }
    assert.equal(await http('/livez', null), 200)
    // Every authenticated user may load the files of the web UI. Its data and actions require permissions.
    assert.equal(await isRejected('/', null), false)
    assert.equal(await http('/login', null), 401)
    assert.equal(await isRejected('/login', 'rita'), false)
    assert.equal(await http('/page/events', 'rita'), 403)
    for (const path of [
      '/rebalance/pause',
      '/replication-factor?factor=5',
      '/shard-count?count=16',
      '/pins/0?to=n1',
    ]) {
      assert.equal(await http(path, 'rita', 'POST'), 403, path)
      assert.equal(await isRejected(path, 'ops', 'POST'), false, path)
    }
    assert.equal(await http('/pins', 'rita', 'DELETE'), 403)
  })

  it('list only the namespaces that the user may read', async () => {
    const items = ['fleet', 'secret'].map(name => ({ key: fromLatin1(name), value: fromLatin1('1') }))
    const { service } = harness
    const before = service.onExecute
    service.onExecute = async () => ({ reply: { kind: 'list', items }, revision: 0, lagMs: 0 })
    access.replace(await files(`${policy}\np, rita, geo:fleet, read`))
    const response = await fetch(`http://${harness.address}/command`, {
      method: 'POST',
      headers: { authorization: basic('rita') },
      body: '{"command": "GEO.LIST"}',
    })
    const { reply } = (await response.json()) as { reply: unknown }
    assert.deepEqual(reply, [{ key: 'fleet', value: '1' }])
    service.onExecute = before
    access.replace(await files())
  })

  const redis = (lines: string): Promise<string> =>
    new Promise((resolve, reject) => {
      const socket = connectTo(harness.port, '127.0.0.1')
      let text = ''
      socket.on('data', data => {
        text += data
      })
      socket.on('end', () => resolve(text)).on('error', reject)
      socket.write(`${lines}\r\nQUIT\r\n`)
    })

  it('apply to Redis clients through AUTH and HELLO', async () => {
    assert.match(await redis('GET a1'), /^-NOPERM /)
    assert.match(await redis('AUTH rita no\r\nGET a1'), /^-WRONGPASS .*\r\n-NOPERM /)
    assert.match(await redis('AUTH rita "rita\'s"\r\nSET a1 v'), /^\+OK\r\n-NOPERM rita may not write key:a1/)
    assert.doesNotMatch(await redis('AUTH rita "rita\'s"\r\nGET a1'), /NOPERM/)
    assert.match(await redis('AUTH rita "rita\'s"\r\nMULTI\r\nSET a1 v\r\nEXEC'), /QUEUED\r\n-NOPERM/)
    assert.match(await redis('AUTH rita "rita\'s"\r\nCLIENT LIST'), /^\+OK\r\n-NOPERM/)
    assert.match(await redis('AUTH rita "rita\'s"\r\nSUBSCRIBE news'), /^\+OK\r\n-NOPERM/)
    assert.match(await redis('HELLO 2 AUTH will "will\'s"\r\nACL WHOAMI'), /will/)
  })

  it('apply to Loggerhead clients, which cannot authenticate', async () => {
    const port = await harness.server.listen('127.0.0.1', 0, 'loggerhead-write')
    const response = await new Promise<string>((resolve, reject) => {
      const socket = connectTo(port, '127.0.0.1')
      let text = ''
      socket.on('data', data => {
        text += data
      })
      socket.on('end', () => resolve(text)).on('error', reject)
      socket.end('SAVE public car 1 2\nSAVE fleet car 1 2\n')
    })
    assert.match(response, /^1\.0,saved\n1\.0,".*a caller without a name may not write geo:fleet/)
  })

  it('change while connections stay open', async () => {
    assert.equal(await outcomeOf('get', 'rita'), 'ok')
    const before = await files()
    access.replace(await files('p, rita, stream:x, consume'))
    assert.equal(await outcomeOf('get', 'rita'), 'PERMISSION_DENIED')
    const changed = readUsers(usersText.replace(/^rita:.*$/m, lineFor('rita', 'another')))
    assert.ok(changed.ok)
    access.replace({ ...before, users: changed.value })
    assert.equal(await outcomeOf('get', 'rita'), 'UNAUTHENTICATED')
    access.replace(before)
    assert.equal(await outcomeOf('get', 'rita'), 'ok')
  })

  it('report who was denied what, but never a name that may be a password', async () => {
    assert.ok(rejected.some(line => line.startsWith('rita: ') && line.includes('may not write key:a1')))
    assert.ok(
      rejected.some(line => line.startsWith('a caller without a name: ') && line.includes('as a peer')),
    )
    await http('/kv/a1', 'hunter2')
    assert.ok(!rejected.some(line => line.includes('hunter2')))
  })
})
