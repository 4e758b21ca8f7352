/**
 * A cluster is backed up under writes, destroyed, and restored into clusters of other sizes, where every value is compared.
 * The full size is a million keys and 1 GiB of records; BACKUP_PART=0.1 takes a tenth of that. If BACKUP_HOME names a
 * directory, the backup stays there and the next run starts with the restores. BACKUP_NODES=5 runs only that restore.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, before, describe, it, type TestContext } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { Prng } from '../../src/base/lib/prng.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { Cluster } from '../support/cluster-harness.ts'
import { removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { isFull, scale } from '../support/scale.ts'

const part = Number(process.env.BACKUP_PART ?? scale(0.004, 1))
const keyCount = Math.round(1_000_000 * part)
const partitions = 8
const recordBytes = 4_096
const recordsEach = Math.round((2 ** 30 * part) / recordBytes / partitions)
const keysAtOnce = 5_000
const recordsAtOnce = 250
const atOnce = 4
const writers = scale(3, 16)
const writeEveryMs = 50
/** Far in the future, so that nothing expires before the restore. */
const expiresAtMs = 4_000_000_000_000
/** At full size, nodes have the default timers. */
const options = isFull ? { flags: [], env: { JOURNAL_BUDGET: '1GiB' } } : {}
const targets = isFull
  ? [
      { nodes: 2, shardCount: 16 },
      { nodes: 3, shardCount: 128 },
      { nodes: 5, shardCount: 32 },
    ]
  : [{ nodes: 2, shardCount: 8 }]

const chance = Buffer.from(new Prng(1).bytes(2 ** 20)).toString('base64')
/** Returns text that is different for each index and barely compressible. */
const textOf = (i: number, length: number) => {
  const from = (i * 7_919) % (chance.length - length)
  return `${i} ${chance.slice(from, from + length)}`.slice(0, length)
}
/** Every hundredth key is a hash, and the key after it has an expiry. */
const isHash = (i: number) => i % 100 === 0
const isExpiring = (i: number) => i % 100 === 1
const keyOf = (i: number) => `key:${i}`
const hashOf = (i: number) => ({ number: String(i), text: textOf(i, 40) })

async function inTurn(count: number, work: (from: number, to: number) => Promise<void>): Promise<void> {
  let next = 0
  const take = async () => {
    while (next < count) {
      const from = next
      next = Math.min(count, from + keysAtOnce)
      await work(from, next)
    }
  }
  await Promise.all(Array.from({ length: atOnce }, take))
}

const numbers = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)

async function fill(client: Client): Promise<void> {
  await inTurn(keyCount, async (from, to) => {
    const all = numbers(from, to)
    const plain = all.filter(i => !isHash(i) && !isExpiring(i))
    await client.run('MSET', ...plain.flatMap(i => [keyOf(i), textOf(i, 100)]))
    await Promise.all([
      ...all.filter(isHash).map(i => client.hset(keyOf(i), hashOf(i))),
      ...all
        .filter(isExpiring)
        .map(i => client.run('SET', keyOf(i), textOf(i, 100), 'PXAT', String(expiresAtMs))),
    ])
  })
  await client.streams.create('records', { partitions })
  await Promise.all(
    numbers(0, partitions).map(async partition => {
      for (let from = 0; from < recordsEach; from += recordsAtOnce) {
        const some = numbers(from, Math.min(recordsEach, from + recordsAtOnce))
        const values = some.map(i => textOf(i * partitions + partition, recordBytes))
        await client.produce('records', values, { partition })
      }
    }),
  )
}

async function compare(client: Client): Promise<void> {
  assert.equal(await client.run('DBSIZE'), keyCount + writers)
  await inTurn(keyCount, async (from, to) => {
    const all = numbers(from, to)
    const strings = all.filter(i => !isHash(i))
    const found = await client.mget(...strings.map(keyOf))
    for (const [at, i] of strings.entries())
      if (found[at] !== textOf(i, 100)) assert.fail(`${keyOf(i)} is ${found[at]}`)
    await Promise.all([
      ...all
        .filter(isHash)
        .map(async i => assert.deepEqual({ ...(await client.hgetall(keyOf(i))) }, hashOf(i))),
      ...all
        .filter(isExpiring)
        .map(async i => assert.equal(Number(await client.run('PEXPIRETIME', keyOf(i))), expiresAtMs)),
    ])
  })
  await Promise.all(
    numbers(0, partitions).map(async partition => {
      let next = 0
      for await (const { offset, value } of client.consume('records', { partition })) {
        if (offset !== next || value !== textOf(next * partitions + partition, recordBytes))
          assert.fail(`record ${next} of partition ${partition} is ${offset}: ${value}`)
        next++
      }
      assert.equal(next, recordsEach)
    }),
  )
}

/**
 * Writes increasing numbers to keys and to a stream. The numbers in a backup must lie between those before and after
 * it.
 */
class Writing {
  readonly acknowledged: number[] = Array.from({ length: writers + 1 }, () => 0)
  readonly times: number[] = []
  private readonly client: Client
  private isOver = false
  private running: Promise<unknown> = Promise.resolve()

  constructor(client: Client) {
    this.client = client
  }

  async start(): Promise<void> {
    await this.client.streams.create('live')
    const one = async (writer: number) => {
      for (let n = 1; !this.isOver; n++) {
        const startedMs = performance.now()
        if (writer === writers) await this.client.produce('live', String(n))
        else await this.client.set(`writer:${writer}`, String(n))
        this.acknowledged[writer] = n
        this.times.push(performance.now() - startedMs)
        await pause(writeEveryMs)
      }
    }
    this.running = Promise.all(numbers(0, writers + 1).map(one))
    this.running.catch(() => {})
    while (this.acknowledged.includes(0)) await pause(writeEveryMs)
  }

  async stop(): Promise<void> {
    this.isOver = true
    await this.running
  }
}

async function found(client: Client): Promise<number[]> {
  const values = await client.mget(...numbers(0, writers).map(writer => `writer:${writer}`))
  let records = 0
  for await (const { value } of client.consume('live')) assert.equal(value, String(++records))
  return [...values.map(Number), records]
}

async function roundhouse(t: TestContext, ...args: string[]): Promise<void> {
  const startedMs = performance.now()
  const child = spawn(process.execPath, [programPath(), ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { PATH: process.env.PATH ?? '' },
  })
  const kill = () => child.kill()
  process.once('exit', kill)
  const [[code], out, err] = await Promise.all([
    once(child, 'exit'),
    text(child.stdout!),
    text(child.stderr!),
  ])
  process.removeListener('exit', kill)
  assert.equal(code, 0, err)
  t.diagnostic(`${((performance.now() - startedMs) / 1_000).toFixed(1)} s: ${out.split('\n')[0]}`)
}

/** The reader exits at once. The subcommand must fail and remove its temporary files. */
async function failsIntoClosedPipe(...args: string[]): Promise<void> {
  const temporary = temporaryDirectory()
  const child = spawn(process.execPath, [programPath(), ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { TMPDIR: temporary },
  })
  child.stdout.destroy()
  const [[code], err] = await Promise.all([once(child, 'exit'), text(child.stderr)])
  const left = readdirSync(temporary).filter(name => name.startsWith('roundhouse-'))
  removeDirectory(temporary)
  assert.deepEqual([code, err, left], [1, 'error: standard output is incomplete: its reader closed it\n', []])
}

describe('a cluster that was destroyed', () => {
  const retained = process.env.BACKUP_HOME
  let baseDir: string
  let directory: string
  /** The file next to the backup that holds the bounds of what `Writing` wrote. */
  let bounds: string
  const withClient = async (cluster: Cluster, use: (client: Client) => Promise<void>) => {
    const addresses = cluster.nodes.map(({ address }) => address)
    const client = await connect({ addresses, timeout: 60_000 })
    try {
      await use(client)
    } finally {
      await client.destroy()
    }
  }
  before(() => {
    baseDir = retained ?? temporaryDirectory()
    mkdirSync(baseDir, { recursive: true })
    directory = join(baseDir, 'backup')
    bounds = join(baseDir, 'bounds.json')
  })
  after(() => retained ?? removeDirectory(baseDir))

  it('was backed up under concurrent writes', async t => {
    if (existsSync(bounds)) return t.skip('it was by an earlier run')
    await Cluster.with({ ...options, nodes: 3, shardCount: scale(4, 64) }, cluster =>
      withClient(cluster, async client => {
        const startedMs = performance.now()
        await fill(client)
        t.diagnostic(`filled in ${((performance.now() - startedMs) / 1_000).toFixed(1)} s`)
        // Files left by an interrupted run belong to a different cluster.
        rmSync(directory, { recursive: true, force: true })
        const writing = new Writing(client)
        await writing.start()
        const earliest = [...writing.acknowledged]
        // By default a backup pauses while the machine is busy, as it is when another test runs beside this one.
        const pace = isFull ? [] : ['--full-speed']
        await roundhouse(t, 'backup', directory, ...pace, '--node', cluster.node(1).address)
        await writing.stop()
        writeFileSync(bounds, JSON.stringify({ earliest, latest: writing.acknowledged }))
        const times = writing.times.sort((one, other) => one - other)
        t.diagnostic(`${times.length} writes meanwhile, the slowest took ${Math.round(times.at(-1)!)} ms`)
        await failsIntoClosedPipe('backup', '-', '--node', cluster.node(1).address)
      }),
    )
  })

  for (const { nodes, shardCount } of targets.filter(each =>
    [undefined, String(each.nodes)].includes(process.env.BACKUP_NODES),
  ))
    it(`is restored into ${nodes} nodes with ${shardCount} shards, value by value`, async t => {
      await Cluster.with({ ...options, nodes, shardCount }, async cluster => {
        await roundhouse(t, 'restore', directory, '--node', cluster.node(1).address)
        await roundhouse(t, 'verify', '--node', cluster.node(1).address)
        await withClient(cluster, async client => {
          const startedMs = performance.now()
          await compare(client)
          const { earliest, latest } = JSON.parse(readFileSync(bounds, 'utf8')) as Record<string, number[]>
          for (const [writer, number] of (await found(client)).entries())
            assert.ok(
              number >= earliest![writer]! && number <= latest![writer]!,
              `writer ${writer}: ${number}`,
            )
          t.diagnostic(`compared in ${((performance.now() - startedMs) / 1_000).toFixed(1)} s`)
        })
      })
    })
})
