/** The only replica of a shard, with its host, journal, LMDB and record files in a directory. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { type Clock, systemClock } from '../../../../src/base/lib/clock.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { Host } from '../../../../src/cluster/shard/loop/host.ts'
import type { ReplicaState } from '../../../../src/cluster/shard/ports.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { Journal } from '../../../../src/storage/journal/journal.ts'
import { FileDisk } from '../../../../src/storage/log/file-disk.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { defaultRaftSettings } from '../raft-settings.ts'
import { startMs } from './workload.ts'

export const replicaId = 1
const tickMs = 5

export interface Settings {
  readonly memtablesBytesMax: number
  readonly cacheBytes: number
  /** The test fails if a replica reads more rows than this, or holds more in its memtables. */
  readonly rowsBound: number
  readonly bytesBound: number
}

export function openStore(directory: string, settings: Settings): LmdbStateStore {
  mkdirSync(directory, { recursive: true })
  const store = new LmdbStateStore({ directory, isTemporary: true, keyIndexBytesMax: settings.cacheBytes })
  enforceBounds(store.open(replicaId), settings)
  return store
}

/** The checks throw from within the state machine, so they also end a loop that never yields. */
function enforceBounds(state: ReplicaState, { rowsBound, bytesBound }: Settings): void {
  const { getPaged, range, put, putPaged } = state
  let rows = 0
  const count = () => ++rows <= rowsBound || assert.fail(`it has read more than ${rowsBound} rows`)
  const measure = () => {
    if (state.memtableBytes > bytesBound) assert.fail(`its memtables hold more than ${bytesBound} bytes`)
  }
  state.getPaged = (...args) => {
    count()
    return getPaged!.apply(state, args)
  }
  state.range = (...args) => range.apply(state, args).filter(count)
  state.put = (...args) => {
    put.apply(state, args)
    measure()
  }
  state.putPaged = (...args) => {
    putPaged!.apply(state, args)
    measure()
  }
}

export class StoredShard {
  readonly store: LmdbStateStore
  readonly journal: Journal
  readonly host: Host
  wallMs = startMs
  private readonly failure = deferred<never>()
  private readonly ticker: NodeJS.Timeout

  constructor(directory: string, settings: Settings) {
    // Time stands still within a turn, so the speed of the machine bounds nothing.
    let nowMs = 0
    const clock: Clock = { now: () => nowMs, wall: () => this.wallMs, after: systemClock.after }
    const random = new Prng(1)
    this.store = openStore(directory, settings)
    const sizes = { segmentBytes: 1 << 20, budgetBytes: 1 << 30 }
    const { journal, recovered } = Journal.open({
      disk: new FileDisk(directory),
      directory: 'journal',
      clock,
      random,
      ...sizes,
    })
    this.journal = journal
    this.host = new Host({
      nodeId: 'n1',
      journal,
      state: this.store,
      outbox: { send() {}, sendRound() {} },
      clock,
      random,
      log: silentLogger,
      raft: defaultRaftSettings,
      tickMs,
      limits: { entriesRetained: 1e9 },
      memtablesBytesMax: settings.memtablesBytesMax,
      schedule: run => void setImmediate(() => this.turn(run)),
      tableOf: () => commands,
      clusterMs: clock.wall,
      level: () => supportedLevel,
      fetch: () => assert.fail('it has no peer'),
      fetchBytesPerSecond: 1,
      isHurried: () => false,
      pace: { yieldsToClients: false, shareOf: () => 1 },
      reportFailure() {},
      onFatal: this.failure.reject,
      onProgress() {},
    })
    this.host.recovery.recover(recovered)
    this.ticker = setInterval(() => {
      nowMs += tickMs
      this.host.tick()
    }, tickMs)
  }

  get replica(): Replica {
    return this.host.replica(replicaId)!
  }

  private turn(run: () => void): void {
    try {
      run()
      assert.equal(this.host.replica(replicaId)?.halted ?? null, null)
    } catch (error) {
      this.host.isStopped = true
      this.failure.reject(error as Error)
    }
  }

  async until(isDone: () => boolean): Promise<void> {
    while (!isDone()) await Promise.race([pause(1), this.failure.promise])
  }

  /** Closes the shard afterward, without a checkpoint. Rejects as soon as a turn throws. */
  async use<Result>(work: (shard: StoredShard) => Promise<Result>): Promise<Result> {
    try {
      return await Promise.race([work(this), this.failure.promise])
    } finally {
      await this.host.stop()
      await new Promise(resolve => this.journal.close(resolve))
      await this.store.close()
      clearInterval(this.ticker)
    }
  }
}
