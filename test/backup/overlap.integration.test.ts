import assert from 'node:assert/strict'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it, type TestContext } from 'node:test'
import { invalid } from '../../src/base/errors.ts'
import { RestoreRequest } from '../../src/base/gen/roundhouse/v1/admin.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { ShardCopies } from '../../src/cluster/node/backup/shard-copies.ts'
import { CatalogSync } from '../../src/cluster/node/streams/catalog-sync.ts'
import { StreamStaging } from '../../src/cluster/node/streams/staging.ts'
import type { Identity, JoinRequest } from '../../src/core/keyspace/groups/kafka/messages.ts'
import type { PublishRequest } from '../../src/core/metadata/staged-streams.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { backupSubcommand } from '../../src/tools/cli/backup/backup.ts'
import { restoreSubcommand } from '../../src/tools/cli/backup/restore.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { Nodes } from '../../src/tools/cli/core/connection.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'
import { linesIn } from './backup-lines.ts'

const subcommands = [
  backupSubcommand(async directory => new LmdbStateStore({ directory, isTemporary: true })),
  restoreSubcommand,
]

let baseDir: string
let cluster: Cluster
let client: Client
let nodes: Nodes

async function run(...args: string[]): Promise<void> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }, false, null)
  assert.equal(await runCli(args, shell, subcommands), 0, shell.stderr.text())
}

const backUp = (name: string, ...args: string[]) =>
  run('backup', join(baseDir, name), '--full-speed', ...args)
const restoreAs = (stream: string) =>
  run('restore', join(baseDir, 'first'), '--stream', 'orders', '--as', stream, '--overwrite')
const recordsIn = async (name: string, stream: string) =>
  (await linesIn(join(baseDir, name)))
    .map(line => JSON.parse(line))
    .filter(line => line.stream === stream && line.offset !== undefined).length
const noteNow = async () => (await nodes.admin('restore', RestoreRequest.create())).note
const interrupt = () => Promise.reject(invalid('call', 'no interruption'))

/** Runs the work after each of the next copies of a shard, before the backup receives the copy. */
function afterCopies(t: TestContext, times: number, work: () => Promise<unknown>): void {
  const { create } = ShardCopies.prototype
  async function delayed(this: ShardCopies, ...args: Parameters<typeof create>) {
    const copy = await create.apply(this, args)
    await work()
    return copy
  }
  t.mock.method(ShardCopies.prototype, 'create', delayed, { times })
}

/** Leaves a restore whose stream is complete but not published. */
async function stageAs(t: TestContext, stream: string): Promise<void> {
  t.mock.method(StreamStaging.prototype, 'publish', interrupt, { times: 1 })
  await assert.rejects(restoreAs(stream), /no interruption/)
}

before(async () => {
  baseDir = await mkdtemp(join(tmpdir(), 'roundhouse-backup-'))
  cluster = await startCluster({ nodes: 1, shardCount: 1 })
  client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  nodes = new Nodes(cluster.addresses, 20_000, new AbortController().signal)
  await client.streams.create('orders', { partitions: 1 })
  await client.atomic([{ stream: 'orders', records: [1, 2, 3] }])
  await client.run('GROUP.RESET', 'billing', (await client.streams.describe('orders')).id, 0, 1)
  await backUp('first')
})
after(async () => {
  nodes?.close()
  await client?.close()
  await cluster?.stop()
  await rm(baseDir, { recursive: true, force: true })
})

describe('a backup beside a restore', () => {
  for (const [what, stream, ...args] of [
    ['replaces', 'orders'],
    ['adds', 'added'],
    ['adds after a barrier', 'late', '--barrier'],
  ] as const)
    it(`has the records of a stream that the restore ${what}`, async t => {
      afterCopies(t, 1, () => restoreAs(stream))
      await backUp(stream, ...args)
      assert.equal(await recordsIn(stream, stream), 3)
    })

  it('does not resume from shards that were copied before a stream was published', async t => {
    const { run: catchUp } = CatalogSync.prototype
    const failing = t.mock.method(CatalogSync.prototype, 'run', async function (this: CatalogSync) {
      const names = await readdir(join(baseDir, 'resumed')).catch((): string[] => [])
      return await (names.includes('unfinished.json') ? interrupt() : catchUp.call(this))
    })
    await assert.rejects(backUp('resumed'), /no interruption/)
    failing.mock.restore()
    await restoreAs('between')
    await backUp('resumed')
    assert.equal(await recordsIn('resumed', 'between'), 3)
  })

  it('does not reuse lines that were written while a stream was staged', async t => {
    await stageAs(t, 'staged')
    await backUp('earlier', '--format', 'jsonl')
    // The shard stays unchanged, as it does if the same run of the restore publishes the stream.
    const { nonce } = JSON.parse(await noteNow())
    await nodes.admin('publishStreams', { restoreId: nonce, streams: [{ name: 'staged' }] })
    await backUp('later', '--format', 'jsonl', '--since', join(baseDir, 'earlier'))
    await run('restore', '--give-up')
    assert.equal(await recordsIn('later', 'staged'), 3)
  })

  it('fails if streams keep being published', async t => {
    afterCopies(t, 3, () => restoreAs('again'))
    await assert.rejects(backUp('outrun'), /a restore published the stream again .* retry when it has ended/)
    await backUp('outrun')
    assert.equal(await recordsIn('outrun', 'again'), 3)
  })

  it('does not start over for a stream that a client creates again', async t => {
    await client.streams.create('scratch', { partitions: 1 })
    let copies = 0
    afterCopies(t, 2, async () => {
      copies++
      await client.streams.delete('scratch')
      await client.streams.create('scratch', { partitions: 1 })
    })
    await backUp('churn')
    assert.equal(copies, 1)
  })

  it('fails instead of using a list of streams that may be outdated', async t => {
    t.mock.method(CatalogSync.prototype, 'run', async () => false)
    await assert.rejects(backUp('stale', '--timeout', '300ms'), /cannot read the current list of streams/)
  })
})

describe('a restore beside other clients', () => {
  it('evicts the Kafka consumers of a replaced stream if it resumes after publishing', async t => {
    const old = await client.streams.describe('orders')
    const joinAs = async (member: string) => {
      const { id: stream } = await client.streams.describe('orders')
      const request: JoinRequest = {
        member,
        instance: null,
        admission: 'new',
        clientId: member,
        host: 'localhost',
        sessionMs: 60_000,
        rebalanceMs: 60_000,
        delayMs: 0,
        protocolType: 'consumer',
        protocols: [{ name: 'range', metadata: '' }],
        reads: [{ stream, partitions: 1 }],
        allowed: [old.id],
      }
      await client.run('GROUP.KAFKA.JOIN', 'billing', JSON.stringify(request))
    }
    const members = async () =>
      JSON.parse(String(await client.run('GROUP.KAFKA.DESCRIBE', 'billing'))).members.map(
        ({ member }: Identity) => member,
      )
    const { publish } = StreamStaging.prototype
    function withoutResponse(this: StreamStaging, request: PublishRequest) {
      return publish.call(this, request).then(interrupt)
    }
    await joinAs('old')
    t.mock.method(StreamStaging.prototype, 'publish', withoutResponse, { times: 1 })
    await assert.rejects(restoreAs('orders'), /no interruption/)
    await joinAs('new')
    assert.deepEqual((await members()).sort(), ['new', 'old'])
    await restoreAs('orders')
    assert.deepEqual(await members(), ['new'])
  })

  const startOther = () =>
    nodes.admin('restore', RestoreRequest.create({ note: 'other', restoreId: 'other' }))

  it('does not end the restore that has replaced it', async t => {
    t.after(() => run('restore', '--give-up'))
    const { publish } = StreamStaging.prototype
    t.mock.method(
      StreamStaging.prototype,
      'publish',
      async function (this: StreamStaging, request: PublishRequest) {
        await publish.call(this, request)
        await startOther()
      },
    )
    const outcome = await restoreAs('overtaken').catch(String)
    assert.equal(await noteNow(), 'other')
    assert.match(String(outcome), /abandoned or replaced by another/)
  })

  for (const [what, intervene, note] of [
    ['replaced', startOther, 'other'],
    ['abandoned', () => run('restore', '--give-up'), ''],
  ] as const)
    it(`stops at its next note once it is ${what}`, async t => {
      t.after(() => run('restore', '--give-up'))
      const { restore } = ShardCopies.prototype
      const first = t.mock.method(
        ShardCopies.prototype,
        'restore',
        async function (this: ShardCopies, request: Parameters<typeof restore>[0]) {
          const text = await restore.call(this, request)
          if (request === null) return text
          first.mock.restore()
          await intervene()
          return text
        },
      )
      const outcome = await restoreAs(what).catch(String)
      assert.equal(await noteNow(), note)
      assert.match(String(outcome), /abandoned or replaced by another/)
    })
})
