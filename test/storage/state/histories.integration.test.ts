/**
 * Random histories on the real storage (LMDB and record files), which the simulator replaces with a twin. A shard in memory
 * is the model. The stored replica applies the same entries and must stay equal to it through checkpoints, restarts,
 * snapshot transfers, backups and restores.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { clockOf, dump } from '../../../src/backup/dump/dump.ts'
import { Puller } from '../../../src/backup/dump/pull.ts'
import { isError } from '../../../src/base/errors.ts'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { ReplicaState } from '../../../src/cluster/shard/ports.ts'
import { encodeEnvelope, type Operation } from '../../../src/core/commands/machine/envelope.ts'
import { type Applied, StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'
import type { SessionUse } from '../../../src/core/keyspace/sessions.ts'
import { encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { comparable, restored } from '../../backup/one-shard.ts'
import { randomCall } from '../../core/commands/redis/random-calls.ts'
import { Shard, sessionId, toBytes } from '../../core/commands/shard.ts'
import { isFull } from '../../support/scale.ts'
import { transfer } from './state-contract.ts'

const seeds = Number(process.env.HISTORIES ?? (isFull ? 50 : 2))
const rounds = 10
const streamIdMax = 12
const streams = new Map(Array.from({ length: streamIdMax }, (_, i) => [i + 1, `s${i + 1}`]))

const openStore = (directory: string) =>
  new LmdbStateStore({ directory, replicasMax: 8, streamSegmentBytes: 400, snapshotPartBytes: 4_096 })
const linesOf = (rows: RowStore) => [...dump(rows, streams, { keys: 0, places: 0, records: 0, groups: 0 })]
const rowsOf = (rows: RowStore) =>
  Array.from(rows.range('', '\xff'), ([key, value]) => [key, Buffer.from(value).toString('hex')])

/** A replica on disk that follows a list of entries. */
class Stored {
  state: ReplicaState
  machine: StateMachine
  private index: number

  constructor(state: ReplicaState) {
    this.state = state
    this.machine = new StateMachine(state, commands)
    this.index = state.checkpointed?.index ?? 0
  }

  catchUp(entries: readonly Bytes[]): this {
    while (this.index < entries.length) this.machine.apply(this.index + 1, entries[this.index++]!)
    return this
  }

  checkpoint(): Promise<void> {
    return this.state.checkpoint({ index: this.index, term: 1, configuration: emptyBytes })
  }
}

/** The model, and the source of the history. */
class History extends Shard {
  private readonly random: Prng
  private alive = [1, 2]
  private fenceVersion = 0
  private sequence = 0

  constructor(random: Prng) {
    super()
    this.random = random
    // A restore skips geo objects that have expired by the real clock.
    this.nowMs = Date.UTC(2100, 0)
  }

  override applyOperations(operations: readonly Operation[]): Applied {
    const { random, nowMs: timestampMs } = this
    const sequence = random.below(2) === 0 ? 1 : ++this.sequence + 1
    const session: SessionUse = { id: sessionId(timestampMs, this.entries.length), sequence, ackedBelow: 1 }
    const envelope = { timestampMs, operations, level: supportedLevel }
    return this.apply(encodeEnvelope({ ...envelope, session: random.below(8) === 0 ? session : null }))
  }

  /** As in a cluster, retention and compaction are planned from the files of the leader. */
  step(leader: Stored): void {
    const { random } = this
    const below = (limit: number) => String(random.below(limit))
    const stream = String(this.alive[random.below(2)])
    const partition = below(2)
    const partitionArgs = [`s${stream}/${partition}`, stream, partition]
    const [group, object] = [`g${below(2)}`, [`ns${below(2)}`, `o${below(8)}`]]
    const plan = (name: string, ...args: string[]) => {
      const { machine } = leader.catchUp(this.entries)
      const result = machine.read(commands.get(name)!, [...partitionArgs, ...args].map(toBytes), {
        wallNowMs: null,
      })
      assert.equal(result.kind, 'reply', name)
      return result.reply
    }
    const retain = (bytes: string, beforeMs: string) => {
      const reply = plan('STREAM.RETAIN', bytes, beforeMs)
      assert.equal(reply.kind, 'count')
      this.attempt('STREAM.TRIM', ...partitionArgs, String(reply.count))
    }
    const compact = () => {
      const deletedBeforeMs = String(this.nowMs - random.below(2_000))
      const reply = plan('STREAM.COMPACTABLE', String(this.nowMs + 1 - random.below(500)), deletedBeforeMs)
      assert.equal(reply.kind, 'list')
      const [from, to] = toUtf8(reply.cursor!).split(' ')
      const retained = reply.items.flatMap(({ key, value }) => [key!, value!])
      this.attempt('STREAM.COMPACT', ...partitionArgs, from!, to!, deletedBeforeMs, ...retained)
    }
    const expiry = random.below(3) === 0 ? ['PX', String(1 + random.below(9_000))] : []
    const weighted: [weight: number, act: () => void][] = [
      [40, () => this.attempt(...(randomCall(random, name => commands.has(name)) as [string, ...string[]]))],
      [20, () => this.attempt('STREAM.APPEND', ...partitionArgs, ...this.records())],
      [2, () => this.attempt('STREAM.TRIM', ...partitionArgs, below(40))],
      [2, () => retain(below(1_500), '-')],
      [3, () => retain('-', String(this.nowMs + 1 - random.below(2) * random.below(5_000)))],
      [4, compact],
      [1, () => this.replaceStream()],
      [2, () => this.attempt('GROUP.JOIN', group, `m${below(3)}`, '3000', 'range', stream, '2')],
      [3, () => this.attempt('GROUP.RESET', group, 'FORCE', stream, partition, below(30))],
      [1, () => this.attempt('GROUP.DELETE', group, 'FORCE')],
      [8, () => this.attempt('GEO.SAVE', ...object, below(20), below(20), ...expiry)],
      [2, () => this.attempt('GEO.DELETE', ...object)],
      [1, () => this.attempt('GEO.DROP', object[0]!)],
      [1, () => this.setFence(Number(stream))],
      [4, () => this.sweep()],
    ]
    const acts = weighted.flatMap(([weight, act]) => Array<() => void>(weight).fill(act))
    this.nowMs += random.below(200)
    acts[random.below(acts.length)]!()
  }

  private records(): Bytes[] {
    const { random } = this
    return Array.from({ length: 1 + random.below(6) }, () => {
      const key = random.below(6) === 0 ? null : fromUtf8(`k${random.below(4)}`)
      return encodeRecord({ value: random.bytes(random.below(4) * 30), key, headers: [], type: 0 })
    })
  }

  private replaceStream(): void {
    const newest = Math.max(...this.alive)
    if (newest === streamIdMax) return
    const retained = this.alive[this.random.below(2)]!
    this.call('STREAM.DROP', String(newest + 1), String(retained))
    this.alive = [retained, newest + 1]
  }

  private setFence(stream: number): void {
    const id = ++this.fenceVersion
    const shape = { kind: 'circle', latitude: 5, longitude: 5, meters: 900_000 }
    const events = { stream, partition: 0, key: `s${stream}/0` }
    const fence = {
      id,
      namespace: 'ns0',
      name: 'f',
      shape,
      detect: ['enter', 'exit'],
      isInitial: true,
      events,
    }
    this.call('FENCE.SET', String(id), JSON.stringify([fence]))
  }

  /** A rejected command is part of the history too. */
  private attempt(name: string, ...args: (string | Bytes)[]): void {
    try {
      this.call(name, ...args)
    } catch (error) {
      if (!isError(error)) throw error
    }
  }
}

async function install(from: Stored, to: ReplicaState): Promise<Stored> {
  const snapshot = await from.state.takeSnapshot()
  const staged = to.stage(snapshot.manifest)
  transfer(snapshot, staged)
  await staged.verify()
  await staged.install()
  snapshot.release()
  return new Stored(to)
}

async function backUp(from: Stored, puller: Puller): Promise<string[]> {
  const snapshot = await from.state.takeSnapshot()
  const read = async (_: unknown, part: string, at: number, length: number) => snapshot.read(part, at, length)
  const lines = await puller.with(0, { node: 'n', ...snapshot.manifest }, read, async rows => linesOf(rows))
  snapshot.release()
  return lines
}

/**
 * A restore brings back every line, except that it may compact a compacted partition further. Groups and fences are restored
 * through the cluster's catalog, which a single shard does not have.
 */
function assertRestored(actual: readonly string[], backup: readonly string[]): void {
  const present = new Set(comparable(actual))
  const parsed = backup.map(line => JSON.parse(line) as Record<string, unknown>)
  const isSuperseded = (record: Record<string, unknown>, i: number) => {
    const isOfPartition = (line: typeof record) =>
      line.stream === record.stream && line.partition === record.partition
    return (
      'offset' in record &&
      'key' in record &&
      parsed.some(line => isOfPartition(line) && line.compacted === true) &&
      parsed.slice(i + 1).some(line => isOfPartition(line) && line.key === record.key)
    )
  }
  const expected = comparable(backup).filter(
    (line, i) => !/^\{"(group|fence)"/.test(line) && (present.has(line) || !isSuperseded(parsed[i]!, i)),
  )
  assert.deepEqual(comparable(actual), expected, 'restore')
}

async function follow(seed: number, directory: string): Promise<void> {
  const random = new Prng(seed)
  const history = new History(random)
  const pulled = join(directory, 'pulled')
  const puller = new Puller(new LmdbStateStore({ directory: pulled, isTemporary: true }), pulled)
  let store = openStore(join(directory, 'node'))
  const assertEqual = (stored: Stored, when: string) => {
    stored.catchUp(history.entries)
    assert.deepEqual(rowsOf(stored.state), rowsOf(history.rows), `rows ${when}`)
    assert.deepEqual(linesOf(stored.state), linesOf(history.rows), `data ${when}`)
  }
  try {
    let replica = 1
    let leader = new Stored(store.open(replica))
    for (let round = 0; round < rounds; round++) {
      for (let i = 0; i < 60; i++) {
        history.step(leader)
        if (random.below(25) === 0) await leader.catchUp(history.entries).checkpoint()
      }
      assertEqual(leader, 'after writes')
      if (random.below(3) === 0) {
        await store.close()
        store = openStore(join(directory, 'node'))
        leader = new Stored(store.open(replica))
        assertEqual(leader, 'after a restart')
      }
      await leader.checkpoint()
      const lines = await backUp(leader, puller)
      assert.deepEqual(lines, linesOf(history.rows), 'backup')

      const target = new Stored(store.open(100 + round))
      const { entries } = await restored(lines, clockOf(history.rows), true)
      await target.catchUp(entries).checkpoint()
      assertRestored(linesOf(target.state), lines)
      await store.destroy(100 + round)

      // The snapshot replaces the outdated state of the previous leader, and that replica leads next.
      replica = 3 - replica
      leader = await install(leader, store.open(replica))
      assertEqual(leader, 'after a snapshot')
    }
  } finally {
    await Promise.all([store.close(), puller.close()])
  }
}

for (let seed = 1; seed <= seeds; seed++)
  it(`the real storage equals the model through snapshots, backups and restores (seed ${seed})`, async () => {
    const directory = mkdtempSync(join(tmpdir(), 'history-'))
    try {
      await follow(seed, directory)
    } finally {
      rmSync(directory, { recursive: true, force: true })
    }
  })
