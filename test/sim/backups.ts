/**
 * Backs up and restores shards while nodes fail. A backup is a point-in-time copy that has everything acknowledged
 * before it started, without duplicates. A restore alongside the existing data has the same contents and stays
 * writable, even if it was rerun.
 */

import type { BackupLine } from '../../src/backup/format/lines.ts'
import { WriteBack, type WriteTarget } from '../../src/backup/restore/write-back.ts'
import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import type { ShardBarrier } from '../../src/cluster/node/backup/ports.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import type { ReplicaState, SnapshotManifest } from '../../src/cluster/shard/ports.ts'
import { decodeStored, encodeRecord } from '../../src/core/keyspace/streams/record.ts'
import { heapMapper } from '../../src/storage/log/mapped-file.ts'
import { WarmSegments } from '../../src/storage/log/warm-segments.ts'
import { linesOf } from '../backup/one-shard.ts'
import { MemoryDisk, MemoryStateStore } from '../storage/state/memory-state.ts'
import { SimDisk } from '../support/sim-disk.ts'
import { type Argument, type Client, itemsOf, type Outcome } from './client.ts'
import type { SimCluster } from './sim-cluster.ts'

const tag = '{backup}'
const partition = 98
const partitionArgs = [`${tag}s`, '1', String(partition)] as const
/** The maximum number of successful backups per run. They cost more than other calls. */
const backupsMax = 2
const backupMsMax = 4_000
const readBytesMax = 64 * 1024

/** Interrupts a restore, which can then be rerun. */
class BrokenOff extends Error {}

export class Backups {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private readonly acknowledged = {
    count: 0,
    elements: new Set<string>(),
    records: new Map<number, string>(),
  }
  private started = 0
  private tokens = 0
  private callCount = 0
  private restores = 0

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
  }

  /** Performs one random client action. */
  async act(client: Client): Promise<void> {
    const draw = client.random.next()
    if (draw < 0.15 && this.callCount < backupsMax) await this.backUp(client)
    else if (draw < 0.4) await this.count(client)
    else if (draw < 0.6) {
      const token = `${client.name}-${++this.tokens}`
      await client.write('MSET', [`${tag}a`, token, `${tag}b`, token])
    } else if (draw < 0.8) {
      const token = `${client.name}-${++this.tokens}`
      const outcome = await client.write('RPUSH', [`${tag}l`, token])
      if (outcome.kind === 'done') this.acknowledged.elements.add(token)
    } else {
      const token = `${client.name}-${++this.tokens}`
      const record = encodeRecord({ value: fromUtf8(token), key: null, headers: [], type: 0 })
      const outcome = await client.write('STREAM.APPEND', [...partitionArgs, record])
      if (outcome.kind === 'done') this.acknowledged.records.set(Number(outcome.text), token)
    }
  }

  private async count(client: Client): Promise<void> {
    this.started++
    const outcome = await client.write('INCR', [`${tag}n`])
    if (outcome.kind === 'done')
      this.acknowledged.count = Math.max(this.acknowledged.count, Number(outcome.text))
  }

  private async backUp(client: Client): Promise<void> {
    const running = this.cluster.machines.flatMap(({ node }) => (node === null ? [] : [node]))
    const node = running[client.random.below(running.length)]
    if (node === undefined) return
    const { count } = this.acknowledged
    const [elements, records] = [[...this.acknowledged.elements], [...this.acknowledged.records]]
    const { shardCount } = this.cluster.settings
    const shard = shardOfSlot(slotOf(fromUtf8(tag)), shardCount)
    const rows = await withinTime(this.cluster, copyShard(this.cluster, node, shard, null, shardCount)).catch(
      () => null,
    )
    // If a failing node returns no copy, a later action tries again.
    if (rows === null) return
    this.callCount++
    const lines = linesOf(rows).filter(line => isOurs(JSON.parse(line) as BackupLine))
    const found = contentOf(lines)
    const [n, list] = [Number(found.get('n') ?? 0), (found.get('l') ?? []) as readonly string[]]
    if (n < count || n > this.started)
      this.violated(
        `a backup counts ${n} of ${this.started} calls, of which ${count} were acknowledged before`,
      )
    if (found.get('a') !== found.get('b')) this.violated('a backup has half of an MSET')
    const lost = elements.find(element => list.filter(each => each === element).length !== 1)
    if (lost !== undefined) this.violated(`a backup has not once, but otherwise ${lost}: ${list.join(' ')}`)
    for (const [offset, token] of records)
      if (found.get(offset) !== token)
        this.violated(`a backup has ${found.get(offset)} at ${offset}, and not ${token}`)
    await this.restore(client, lines)
  }

  /** Restores like an operator who reruns the command after an interruption, and sometimes after a success. */
  private async restore(client: Client, lines: readonly string[]): Promise<void> {
    const number = ++this.restores
    const isRepeated = client.random.next() < 0.5
    const target = new Restored(client, number)
    try {
      await target.write(lines)
      if (isRepeated) await target.write(lines)
    } catch (error) {
      if (!(error instanceof BrokenOff)) throw error
      try {
        await target.write(lines)
      } catch (again) {
        if (!(again instanceof BrokenOff)) throw again
        return
      }
    }
    const expected = contentOf(lines)
    for (const [name, value] of expected) {
      const existing = await target.read(name)
      if (existing !== null && JSON.stringify(existing) !== JSON.stringify(value))
        this.violated(
          `restore ${number} has ${JSON.stringify(existing)} for ${name}, and not ${JSON.stringify(value)}`,
        )
    }
    const next = await client.write('APPEND', [`${target.tag}${tag}a`, 'x'])
    const length = String(expected.get('a') ?? '').length + 1
    if (next.kind === 'done' && next.text !== String(length))
      this.violated(`restore ${number} goes on with a text of ${next.text}, and not ${length}`)
    this.cluster.coverage.see('shardRestored')
  }
}

/** Copies a shard as `backup` does: reads it in chunks from the node that made the copy, and installs it locally. */
export async function copyShard(
  { world }: SimCluster,
  { copies }: Node,
  shard: number,
  barrier: ShardBarrier | null,
  shardCount?: number,
): Promise<ReplicaState> {
  const { node, id, index, term, parts } = await copies.create(shard, barrier, shardCount)
  const rows = scratchStore(run => world.at(0, run)).open(1)
  await installCopy(rows, { id, index, term, parts, configuration: emptyBytes }, (part, position, length) =>
    copies.read(node, { snapshot: id, part, position, length }),
  )
  void copies.drop(node, id).catch(() => {})
  return rows
}

/** A store outside the cluster, without faults. */
export function scratchStore(schedule: (run: () => void) => void): MemoryStateStore {
  const disk = new SimDisk({ schedule })
  const random = new Prng(1)
  return new MemoryStateStore({
    stateDisk: new MemoryDisk(),
    schedule,
    random,
    recordContext: { disk, map: heapMapper(disk), random, warm: new WarmSegments(2) },
  })
}

export async function installCopy(
  state: ReplicaState,
  manifest: SnapshotManifest,
  read: (part: string, position: number, length: number) => Promise<Bytes>,
): Promise<void> {
  const staged = state.stage(manifest)
  for (let wanted = staged.next(); wanted !== null; wanted = staged.next()) {
    const { part, position } = wanted
    staged.write(part, position, await read(part, position, Math.min(wanted.length, readBytesMax)))
  }
  await staged.verify()
  await staged.install()
}

/** Adds a timeout, because a process that dies never settles its promises. */
export function withinTime<Result>({ world }: SimCluster, work: Promise<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    work.then(resolve, reject)
    world.at(backupMsMax, () => reject(new Error('no copy in time')))
  })
}

function isOurs(line: BackupLine): boolean {
  if ('stream' in line) return 'partition' in line && line.partition === partition
  return 'key' in line && typeof line.key === 'string' && line.key.startsWith(tag)
}

/** The values of keys by name, without their hash tag, and of records by offset. */
function contentOf(lines: readonly string[]): Map<string | number, unknown> {
  const content = new Map<string | number, unknown>()
  for (const text of lines) {
    const { key, offset, value } = JSON.parse(text) as { key?: string; offset?: number; value: unknown }
    const name = key?.slice(tag.length) ?? offset
    if (name === undefined) continue
    // A list can take several lines.
    const start = content.get(name)
    content.set(name, Array.isArray(start) ? start.concat(value) : value)
  }
  return content
}

/** The data that a client restores, under its own hash tag. */
class Restored {
  readonly tag: string
  private readonly client: Client
  private readonly partitionArgs: readonly [string, string, string]

  constructor(client: Client, number: number) {
    this.client = client
    this.tag = `{restored${number}}`
    this.partitionArgs = [`${this.tag}s`, '1', String(partition + 1 + number)]
  }

  async write(lines: readonly string[]): Promise<void> {
    const target: WriteTarget = {
      run: (command, args) => this.done(command, args),
      load: async keys => {
        const { text } = await this.done('KEY.LOAD', keys.flat())
        return Array.from(text!, letter => (letter === 'w' ? 'keys' : 'expired'))
      },
      rangeOf: async () => {
        const outcome = await this.client.read('STREAM.INFO', this.partitionArgs)
        const [start, end] = itemsOf(doneOf(outcome).reply).map(({ value }) => Number(value))
        return { start: start!, end: end! }
      },
      copy: async (_, __, offset, records) => {
        const parts = records.flatMap(({ value, headers, type, timestampMs }) => [
          String(timestampMs),
          encodeRecord({ value, key: null, headers, type }),
        ])
        await this.done('STREAM.COPY', [...this.partitionArgs, String(offset), ...parts])
      },
      truncate: async (_, __, before) =>
        void (await this.done('STREAM.TRIM', [...this.partitionArgs, String(before)])),
      produce: () => Promise.reject(new Error('a backup has no record without an offset')),
    }
    const selection = {
      key: (name: Buffer) => Buffer.concat([Buffer.from(this.tag), name]),
      stream: (name: string) => name,
      hasGeoObjects: false,
    }
    const counts = { keys: 0, places: 0, records: 0, expired: 0, kept: 0 }
    await new WriteBack(target, selection, 'replace', counts).write(
      (async function* () {
        yield* lines
      })(),
    )
  }

  /** Returns null if no node responds. */
  async read(name: string | number): Promise<unknown> {
    const key = `${this.tag}${tag}${name}`
    if (typeof name === 'number') {
      const outcome = await this.client.read('STREAM.READ', [...this.partitionArgs, String(name), '1'])
      if (outcome.kind !== 'done' || outcome.reply.kind !== 'list') return null
      return toUtf8(decodeStored(outcome.reply.items[0]!.value!).value)
    }
    if (name !== 'l') {
      const outcome = await this.client.read('GET', [key])
      return outcome.kind === 'done' ? outcome.text : null
    }
    const outcome = await this.client.read('LRANGE', [key, '0', '-1'])
    return outcome.kind === 'done' ? itemsOf(outcome.reply).map(({ value }) => value) : null
  }

  private async done(command: string, args: readonly Argument[]): Promise<Outcome & { kind: 'done' }> {
    return doneOf(await this.client.write(command, args))
  }
}

function doneOf(outcome: Outcome): Outcome & { kind: 'done' } {
  if (outcome.kind === 'done') return outcome
  throw new BrokenOff()
}
