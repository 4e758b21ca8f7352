import assert from 'node:assert/strict'
import { mkdtemp, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { Prng } from '../../src/base/lib/prng.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { barrierLimits } from '../../src/cluster/node/backup/barrier-copies.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { backupSubcommand } from '../../src/tools/cli/backup/backup.ts'
import { exportSubcommand } from '../../src/tools/cli/backup/export.ts'
import { restoreSubcommand } from '../../src/tools/cli/backup/restore.ts'
import { verifySubcommand } from '../../src/tools/cli/cluster/verify.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'
import { linesIn } from './backup-lines.ts'
import { manifestIn, replaceManifest } from './manifests.ts'

const subcommands = [
  backupSubcommand(async directory => new LmdbStateStore({ directory, isTemporary: true })),
  exportSubcommand,
  restoreSubcommand,
  verifySubcommand,
]
const accounts = Array.from({ length: 40 }, (_, i) => `account:${i}`)
const sumOf = (values: readonly unknown[]) => values.reduce<number>((sum, value) => sum + Number(value), 0)

describe('a backup of a cluster with transactions across shards', () => {
  let cluster: Cluster
  let client: Client
  let baseDir: string
  let acknowledged = 0
  const random = new Prng(1)
  before(async () => {
    baseDir = await mkdtemp(join(tmpdir(), 'roundhouse-backup-'))
    // More shards than a backup copies at once, so that transfers fall between the copies.
    cluster = await startCluster({ nodes: 1, shardCount: 8 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
    await client.streams.create('ledger', { partitions: 1 })
  })
  after(async () => {
    await client?.close()
    await cluster?.stop()
    await rm(baseDir, { recursive: true, force: true })
  })

  /** Keeps the total at zero, and the count equal to the number of records. */
  async function transfer(): Promise<void> {
    const amount = 1 + random.below(1_000)
    await client.atomic([
      ['DECRBY', accounts[random.below(accounts.length)]!, amount],
      ['INCRBY', accounts[random.below(accounts.length)]!, amount],
      ['INCR', 'count'],
      { stream: 'ledger', records: [amount] },
    ])
    acknowledged++
  }

  async function run(at: Cluster, args: string[], input: Buffer | null = null): Promise<Buffer> {
    const shell = fakeShell({ ROUNDHOUSE_NODE: at.addresses[0]! }, false, input && Readable.from([input]))
    assert.equal(await runCli(args, shell, subcommands), 0, shell.stderr.text())
    return shell.stdout.bytes()
  }

  async function duringTransfers<Result>(work: () => Promise<Result>): Promise<Result> {
    let isRunning = true
    const loops = Array.from({ length: 3 }, async () => {
      while (isRunning) await transfer()
    })
    try {
      return await work()
    } finally {
      isRunning = false
      await Promise.all(loops)
    }
  }

  function checkTransfers(texts: readonly string[], min: number): void {
    const lines: { key?: string; offset?: number; value: string }[] = texts.map(line => JSON.parse(line))
    const count = Number(lines.find(({ key }) => key === 'count')?.value ?? 0)
    assert.equal(sumOf(lines.filter(({ key }) => key?.startsWith('account:')).map(({ value }) => value)), 0)
    assert.equal(lines.filter(({ offset }) => offset !== undefined).length, count)
    assert.ok(count >= min, `${count} of ${min} acknowledged transfers`)
  }

  /** Takes a backup and checks that it has whole transfers only. Returns whether it used a barrier. */
  async function backUp(name: string, ...flags: string[]): Promise<boolean> {
    const [directory, min] = [join(baseDir, name), acknowledged]
    await run(cluster, ['backup', directory, '--full-speed', ...flags])
    const manifest = await manifestIn(directory)
    checkTransfers(await linesIn(directory), min)
    return manifest.held_ms !== null
  }

  /** A read waits until the transactions that have committed are applied everywhere. */
  const quiesce = () => client.dbsize()

  // These come first, because the later removal of a transaction's outcome changes its shard.
  for (const format of ['physical', 'jsonl'])
    it(`reuses the unchanged shards of a ${format} backup, across any number of barriers`, async () => {
      const inodesAfter = async (number: number, ...flags: string[]) => {
        const since = number === 0 ? [] : ['--since', join(baseDir, `${format}-${number - 1}`)]
        const directory = join(baseDir, `${format}-${number}`)
        await backUp(`${format}-${number}`, '--format', format, ...since, ...flags)
        const { shards } = await manifestIn(directory)
        return await Promise.all(shards.map(async ({ file }) => (await stat(join(directory, file))).ino))
      }
      await quiesce()
      let earlier = await inodesAfter(0)
      for (const [i, flags] of [['--barrier'], ['--barrier'], []].entries()) {
        await client.set('changed', i)
        const inodes = await inodesAfter(i + 1, ...flags)
        assert.equal(inodes.filter(each => !earlier.includes(each)).length, 1)
        earlier = inodes
      }
    })

  it('needs no barrier for transactions that ended before it', async () => {
    await Promise.all(Array.from({ length: 10 }, transfer))
    await quiesce()
    assert.equal(await backUp('quiet'), false)
  })

  it('does not resume across a transaction', async () => {
    const directory = join(baseDir, 'resumed')
    await backUp('resumed')
    const manifest = await manifestIn(directory)
    const unfinished = { ...manifest, finished: null, shards: manifest.shards.slice(0, 4) }
    await replaceManifest(directory, 'unfinished.json', unfinished)
    await rm(join(directory, 'manifest.json'))
    await Promise.all(Array.from({ length: 10 }, transfer))
    await quiesce()
    assert.equal(await backUp('resumed'), true)
  })

  it('has only whole transactions under load, whether plain, incremental or several at once with --barrier', async () => {
    await duringTransfers(async () => {
      assert.equal(await backUp('plain'), true)
      await backUp('incremental', '--since', join(baseDir, 'plain'))
      await Promise.all(['one', 'two', 'three'].map(name => backUp(`barrier-${name}`, '--barrier')))
      await run(cluster, ['verify'])
    })
  })

  it('gives an export only whole transactions under load', async () => {
    const min = acknowledged
    const output = await duringTransfers(() => run(cluster, ['export']))
    checkTransfers(String(output).trimEnd().split('\n'), min)
  })

  it('restores only whole transactions into another shard count, from shards that were copied early', async () => {
    const { earlyBytes } = barrierLimits
    barrierLimits.earlyBytes = 1
    const archive = await duringTransfers(() => run(cluster, ['backup', '-', '--full-speed'])).finally(() =>
      Object.assign(barrierLimits, { earlyBytes }),
    )
    const target = await startCluster({ nodes: 1, shardCount: 2 })
    const restored = await connect(target.addresses)
    try {
      await run(target, ['restore', '-'], archive)
      assert.equal(sumOf(await restored.mget(accounts[0]!, ...accounts.slice(1))), 0)
      const { replies } = await restored.atomic([['INCR', 'count'], { stream: 'ledger', records: ['next'] }])
      assert.equal(replies[0], Number(replies[1]) + 1)
    } finally {
      await restored.close()
      await target.stop()
    }
  })
})
