/**
 * Builds the two children of a replica, and starts them after its last entry (docs/internals/doubling.md).
 *
 * Invariant: the journal marks both children as destroyed until their rows and records are complete and durable. One journal frame then
 * stores both configurations. A crash before that frame therefore leaves nothing of the children, and they have never voted.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { restMsAfter } from '../../../base/transfer/bulk-share.ts'
import { Halves } from '../../../core/keyspace/doubling/halves.ts'
import { dividerOf, neither, type Parent } from '../../../core/keyspace/doubling/rules.ts'
import type { ChildMembers } from '../../../core/keyspace/doubling/steps.ts'
import { endOf, prefixes } from '../../../core/keyspace/rows/rows.ts'
import { ChangeRing } from '../../../core/keyspace/watch/changes.ts'
import type { HostOptions, Loop } from '../loop/host-options.ts'
import type { Replicas } from '../loop/replicas.ts'
import type { ReplicaState } from '../ports.ts'
import {
  blankConfiguration,
  type Configuration,
  encodeConfiguration,
  noConfState,
} from '../replica/configuration.ts'
import type { Replica } from '../replica/replica.ts'
import type { BackgroundBudget } from '../upkeep/background.ts'
import type { Checkpointer } from '../upkeep/checkpointer.ts'

export const childLimits = {
  /**
   * The rows that one increment copies. The first three chunks of a range cover this many (storage/state/row-ranges.ts). While the copy
   * lags behind the parent's writes, an increment copies up to `backlogSteps` times as many.
   */
  stepRows: 320,
  /** The changes that one increment copies from each watch history. Like `stepRows`, it grows while the copy lags behind. */
  stepChanges: 2_000,
  /** Children that are being filled are checkpointed at this size. Filled ones share this limit, so that the pause has little to write. */
  memtablesBytesMax: 4 * 1024 * 1024,
}
const backlogSteps = 20
/** Each round loads one level of the parent's tree. */
const loadRoundsMax = 4
/** While a node serves clients, the share of its time for copying starts low and rises, because V8 has yet to compile that code. */
const slowStart = { shareMin: 0.1, riseMs: 10_000 }
/** Children that are up to date check for new rows this often. */
const idleMs = 50

export interface ChildrenOptions extends HostOptions {
  readonly loop: Loop
  readonly replicas: Replicas
  readonly background: BackgroundBudget
  readonly checkpointer: Checkpointer
  /** Buffers the first messages for a replica that has not started. The returned function delivers them, if the replica runs by then. */
  readonly expect: (id: number) => () => void
  /** When the node started to build its first children of this doubling. */
  readonly sinceMs: number
  readonly onFilled: () => void
}

export class Children {
  readonly parent: Replica
  /** The ID of the first child. */
  readonly firstId: number
  /** Whether the children have all rows of the parent, except those of its latest entries. */
  isFilled = false
  private readonly options: ChildrenOptions
  private halves: Halves | null = null
  private isDropped = false
  /** The parent's applied index at the last `flushRecords`, and the index up to which the children have links to all record files. */
  private flushIndex = 0
  private linkedIndex = 0
  private wake = () => {}

  constructor(options: ChildrenOptions, parent: Replica, firstId: number) {
    this.options = options
    this.parent = parent
    this.firstId = firstId
  }

  /** The share of the parent's rows that are copied, from 0 to 1. */
  get progress(): number {
    return this.isFilled
      ? 1
      : Math.min(0.99, (this.halves?.copiedRows ?? 0) / (this.parent.state.rowCount + 1))
  }

  /** Whether the children are so close to the parent that the split would have little left to do. */
  get isReady(): boolean {
    if (!this.isFilled || this.isDropped || this.isFlushing) return false
    return this.halves!.pendingRows <= backlogSteps * childLimits.stepRows
  }

  get isFlushing(): boolean {
    return this.linkedIndex < this.flushIndex
  }

  /**
   * Makes the parent write its buffered records, so that `follow` can link the files before the pause, where that would take too long: each
   * partition with such records needs a sync, and a new partition also needs a directory in the parent and in its child.
   */
  flushRecords(): void {
    const { parent } = this
    if (!this.isFilled || !this.hasRecords) return
    this.flushIndex = parent.appliedIndex
    parent.checkpointWantedAt = Math.max(parent.checkpointWantedAt, parent.appliedIndex)
    this.options.loop.touch(parent)
  }

  /** Makes `build` reject, unless it has started the children. */
  drop(): void {
    this.isDropped = true
    this.wake()
  }

  /** Must be called when the parent has applied its last entry. */
  hurry(): void {
    this.wake()
  }

  /** Resolves when the children run. If the promise rejects, nothing is left of them. `shardCount` is the count before the doubling. */
  build(shardCount: number): Promise<void> {
    const ids = [this.firstId, this.firstId + 1] as const
    // Another node may start its children first. Its votes and entries would otherwise have to wait for a timeout.
    const deliveries = ids.map(this.options.expect)
    return this.run(ids, shardCount).finally(() => {
      for (const deliver of deliveries) deliver()
    })
  }

  private async run(ids: readonly [number, number], shardCount: number): Promise<void> {
    const { parent } = this
    const { replicas, state } = this.options
    await Promise.all(ids.map(id => replicas.markDestroyed(id, parent.group)))
    const states = [state.open(ids[0]), state.open(ids[1])] as const
    const place = { shard: parent.group, shardCount, shardEpoch: parent.shardEpoch }
    const histories = historiesOf(parent, place)
    let configurations: Configuration[]
    try {
      const halves = new Halves(parent.state, states, place)
      this.halves = halves
      parent.state.observe(row => (row === null ? this.drop() : halves.note(row)))
      const members = await this.follow(halves, histories, states)
      halves.finish()
      // After a crash, the parent would otherwise write again to the record files that it shares with its children.
      if (this.hasRecords) await this.options.checkpointer.cover(parent, parent.appliedIndex, 1)
      configurations = ids.map((_, half) => configurationOf(parent, members, half))
      await all(states, async (child, half) => {
        await child.inheritRecords(parent.state)
        const configuration = encodeConfiguration(configurations[half]!)
        await child.checkpoint({ index: parent.appliedIndex, term: parent.appliedTerm, configuration })
      })
      this.check()
    } catch (error) {
      if (!this.options.loop.isStopped) for (const id of ids) await replicas.erase(id)
      throw error
    } finally {
      parent.state.observe(null)
    }
    const applied = { index: parent.appliedIndex, term: parent.appliedTerm }
    // A forced recovery skips the terms that the lost voters may have used (replica/forced.ts). The children must skip them too.
    const { term } = configurations[0]!.forced === undefined ? applied : parent.raft
    const started = await Promise.all(
      ids.map((id, half) => replicas.start(id, configurations[half]!, applied, term)),
    )
    for (const [half, child] of started.entries())
      if (child.appliedIndex === parent.appliedIndex)
        for (const { ring, halves } of histories) child[ring].inherit(parent[ring], halves[half]!)
    for (const child of parent.isLeader ? started : []) {
      child.raft.campaign()
      this.options.loop.touch(child)
    }
  }

  /** Returns once the children have all rows and changes of the parent as of its last entry. */
  private async follow(
    halves: Halves,
    histories: Histories,
    states: readonly ReplicaState[],
  ): Promise<ChildMembers> {
    const { parent } = this
    const { background, clock, pace, replicas, sinceMs } = this.options
    let owedMs = 0
    for (;;) {
      const increment = async () => {
        this.check()
        const { children, rules } = parent
        // The copy must see the rows between two entries, which only the phases that allow reads guarantee.
        if (children === null && rules.read !== 'go') return { children, isThrough: false, tookMs: null }
        // The children need the sessions and the clock, which the parent may have only in memory.
        if (children !== null) parent.prepareCheckpoint()
        const startMs = clock.now()
        const steps = Math.min(backlogSteps, Math.max(1, halves.pendingRows / childLimits.stepRows / 2))
        let isThrough = halves.step(Math.ceil(steps * childLimits.stepRows))
        const { stepChanges } = childLimits
        for (const { step } of histories)
          if (!step(stepChanges, backlogSteps * stepChanges)) isThrough = false
        return { children, isThrough, tookMs: clock.now() - startMs }
      }
      for (let i = 0; i < loadRoundsMax && parent.state.isCold('write') && (await this.load(halves)); i++);
      // Clients are waiting for the last rows.
      const isLast = parent.children !== null && this.isFilled
      const { children, isThrough, tookMs } = await (isLast ? increment() : background.run(increment))
      if (isThrough && children !== null) return children
      if (isThrough && !this.isFilled) {
        this.isFilled = true
        this.flushRecords()
        this.options.onFilled()
      }
      if (isThrough && this.isFlushing && (parent.state.checkpointed?.index ?? 0) >= this.flushIndex)
        await this.linkRecords(states)
      const bytesMax = childLimits.memtablesBytesMax / (this.isFilled ? replicas.size : 1)
      if (!isLast && states[0]!.memtableBytes + states[1]!.memtableBytes >= bytesMax) await this.save(states)
      if (parent.children !== null) continue
      if (this.isFilled && parent.unwrittenBytes >= bytesMax && this.hasRecords)
        parent.checkpointWantedAt = parent.appliedIndex
      if (!this.isFilled && pace.yieldsToClients) {
        const shareMax = slowStart.shareMin + (clock.now() - sinceMs) / slowStart.riseMs
        owedMs += restMsAfter(tookMs ?? 0, Math.min(shareMax, pace.shareOf()))
      }
      if (isThrough || tookMs === null) await this.rest(idleMs)
      else if (owedMs >= 1) {
        await this.rest(owedMs)
        owedMs = 0
      }
    }
  }

  /** Loads the scan's next rows in another thread, so that this one does not wait for the disk. Resolves to false if all are cached. */
  private load({ unscanned }: Halves): Promise<boolean> {
    return new Promise(resolve => {
      const rows = unscanned && this.parent.state.probe()
      rows?.expect(...unscanned!, 2 * childLimits.stepRows)
      if (rows?.load(() => resolve(true)) !== true) resolve(false)
    })
  }

  private get hasRecords(): boolean {
    const range = [prefixes.partition, endOf(prefixes.partition)] as const
    return this.parent.state.recordBytes > 0 || this.parent.state.range(...range).next() !== null
  }

  /** Links the record files in the background. After the parent's last entry clients are waiting, so `inheritRecords` links the rest. */
  private async linkRecords(states: readonly ReplicaState[]): Promise<void> {
    const { parent, flushIndex } = this
    for (const child of states) {
      const work = child.linkRecords(parent.state)
      const increment = async () => {
        this.check()
        return work.next().done
      }
      while (parent.children === null && !(await this.options.background.run(increment)));
    }
    if (parent.children === null) await this.save(states)
    this.linkedIndex = flushIndex
  }

  private save(states: readonly ReplicaState[]): Promise<void> {
    const configuration = encodeConfiguration(blankConfiguration(this.parent.group))
    return all(states, child => child.checkpoint({ index: 0, term: 0, configuration }))
  }

  private rest(ms: number): Promise<void> {
    return new Promise(resolve => {
      this.options.clock.after(ms, resolve)
      this.wake = resolve
    })
  }

  private check(): void {
    const { parent } = this
    const { loop, replicas } = this.options
    const isGone = parent.halted !== null || replicas.get(parent.id) !== parent || loop.isStopped
    // A node with stale metadata may have been building for a doubling that was canceled.
    const isOther =
      parent.children !== null && firstIdAt(parent.children, this.options.nodeId) !== this.firstId
    if (this.isDropped || isGone || isOther) throw new RoundhouseError('DOUBLING', {})
  }
}

type Histories = ReturnType<typeof historiesOf>

/** The parent's recent changes are divided along with its rows, so that watches continue in the children. */
function historiesOf(parent: Replica, place: Parent) {
  const { ofKey, ofDatabase } = dividerOf(place, () => neither)
  const halfOf = (key: Bytes, database: number) => (database === 0 ? ofKey(key) : ofDatabase(database)) >> 1
  return (['changes', 'movements'] as const).map(ring => {
    const halves = [new ChangeRing(), new ChangeRing()]
    // Only a snapshot or an image resets a ring, and either one drops the children.
    return { ring, halves, step: parent[ring].divide(halves, halfOf) }
  })
}

/** The ID of a node's replica of the first child, or undefined if it has none. */
export function firstIdAt({ voters, learners }: ChildMembers, node: string): number | undefined {
  return [...voters, ...learners].find(member => member.node === node)?.replica
}

function configurationOf(parent: Replica, named: ChildMembers, half: number): Configuration {
  const { forced, members } = parent.configuration
  // If an operator has forced the parent since the decision, the other voters named for its children are lost too (replica/forced.ts).
  const own = named.voters.concat(named.learners).filter(({ node }) => node === members[0]!.node)
  const isForced = forced !== undefined && members.length === 1 && named.voters.some(each => each !== own[0])
  const { voters, learners } = isForced ? { voters: own, learners: [] } : named
  const applied = { index: parent.appliedIndex, term: parent.appliedTerm }
  const idsOf = (members: ChildMembers['voters']) =>
    members.map(({ replica }) => replica + half).sort((a, b) => a - b)
  return {
    group: 2 * parent.group + half,
    doublings: parent.shardEpoch + 1,
    index: parent.appliedIndex,
    operation: 0,
    members: [...voters, ...learners].map(({ node, replica }) => ({ replica: replica + half, node })),
    confState: { ...noConfState, voters: idsOf(voters), learners: idsOf(learners) },
    ...(isForced && { forced: { at: forced.at, applied } }),
  }
}

/** Waits for both children even if one fails, because a child must not be erased while it is being written. */
async function all(
  states: readonly ReplicaState[],
  work: (child: ReplicaState, half: number) => Promise<void>,
): Promise<void> {
  await inParallel([...states.keys()], states.length, half => work(states[half]!, half))
}
