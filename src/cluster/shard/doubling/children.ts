/**
 * Builds the two children of a replica, and starts them after its last entry (docs/internals/doubling.md).
 *
 * Invariant: the journal marks both children as destroyed until their rows and records are complete and durable. One frame then gives
 * both their configurations. A crash before that frame therefore leaves nothing of them, and they have never voted.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { Halves } from '../../../core/keyspace/doubling/halves.ts'
import { dividerOf, neither } from '../../../core/keyspace/doubling/rules.ts'
import type { ChildMembers } from '../../../core/keyspace/doubling/steps.ts'
import { endOf, prefixes } from '../../../core/keyspace/rows/rows.ts'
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
  /** The rows of one increment. It takes up to `backlogSteps` times as many while the parent's writes are ahead. */
  stepRows: 400,
  /** The children that are being filled are checkpointed at this size. The others share it, so that little is left for the pause. */
  memtablesBytesMax: 4 * 1024 * 1024,
}
const backlogSteps = 16
/** Children that are up to date check for new rows this often. */
const idleMs = 50
/** The leader of the parent repeats its campaign at this interval, because the other nodes start the children a little later. */
const campaigns = { everyMs: 10, countMax: 100 }

export interface ChildrenOptions extends HostOptions {
  readonly loop: Loop
  readonly replicas: Replicas
  readonly background: BackgroundBudget
  readonly checkpointer: Checkpointer
  readonly onFilled: () => void
}

export class Children {
  readonly parent: Replica
  /** The ID of the first child. */
  readonly firstId: number
  /** They have all rows of the parent but those of its latest entries. */
  isFilled = false
  private readonly options: ChildrenOptions
  private halves: Halves | null = null
  private isDropped = false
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

  /** The split would have little left to do. */
  get isReady(): boolean {
    return this.isFilled && !this.isDropped && this.halves!.pendingRows <= backlogSteps * childLimits.stepRows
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

  /** Resolves when the children run. If it rejects, nothing is left of them. `shardCount` is the parent's. */
  async build(shardCount: number): Promise<void> {
    const { parent, firstId } = this
    const { replicas, state } = this.options
    const ids = [firstId, firstId + 1] as const
    await Promise.all(ids.map(id => replicas.markDestroyed(id, parent.group)))
    const states = [state.open(ids[0]), state.open(ids[1])] as const
    let configurations: Configuration[]
    try {
      const halves = new Halves(parent.state, states, {
        shard: parent.group,
        shardCount,
        doublings: parent.doublings,
      })
      this.halves = halves
      parent.state.observe(row => (row === null ? this.drop() : halves.note(row)))
      const members = await this.follow(halves, states)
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
    // Forced children keep the parent's distance from the terms of the lost voters.
    const { term } = configurations[0]!.forced === undefined ? applied : parent.raft
    const started = await Promise.all(
      ids.map((id, half) => replicas.start(id, configurations[half]!, applied, term)),
    )
    inheritChanges(started, parent, shardCount)
    if (parent.isLeader) for (const child of started) void this.campaign(child)
  }

  /** Returns once the children have all rows of the parent as of its last entry. */
  private async follow(halves: Halves, states: readonly ReplicaState[]): Promise<ChildMembers> {
    const { parent } = this
    const { background, clock, pace, replicas } = this.options
    let owedMs = 0
    for (;;) {
      const increment = async () => {
        this.check()
        const { children, rules } = parent
        // The rows are between two entries only in these phases.
        if (children === null && rules.read !== 'go') return { children, isThrough: false, tookMs: null }
        // The children need the sessions and the clock, which the parent may have only in memory.
        if (children !== null) parent.prepareCheckpoint()
        const startMs = clock.now()
        const steps = Math.min(backlogSteps, Math.max(1, halves.pendingRows / childLimits.stepRows / 2))
        const isThrough = halves.step(Math.ceil(steps * childLimits.stepRows))
        return { children, isThrough, tookMs: clock.now() - startMs }
      }
      // Clients are waiting for the last rows.
      const isLast = parent.children !== null && this.isFilled
      const { children, isThrough, tookMs } = await (isLast ? increment() : background.run(increment))
      if (isThrough && children !== null) return children
      if (isThrough && !this.isFilled) {
        if (this.hasRecords) await this.linkRecords(states)
        this.isFilled = true
        this.options.onFilled()
      }
      const bytesMax = childLimits.memtablesBytesMax / (this.isFilled ? replicas.size : 1)
      if (!isLast && states[0]!.memtableBytes + states[1]!.memtableBytes >= bytesMax) await this.save(states)
      if (parent.children !== null) continue
      if (this.isFilled && parent.unwrittenBytes >= bytesMax && this.hasRecords)
        parent.checkpointWantedAt = parent.appliedIndex
      if (!this.isFilled && pace.yieldsToClients) owedMs += (tookMs ?? 0) * (1 / pace.shareOf() - 1)
      if (isThrough || tookMs === null) await this.rest(idleMs)
      else if (owedMs >= 1) {
        await this.rest(owedMs)
        owedMs = 0
      }
    }
  }

  private get hasRecords(): boolean {
    const range = [prefixes.partition, endOf(prefixes.partition)] as const
    return this.parent.state.recordBytes > 0 || this.parent.state.range(...range).next() !== null
  }

  /** Each partition needs a directory, and a sync of it. That would take too long in the pause. */
  private async linkRecords(states: readonly ReplicaState[]): Promise<void> {
    for (const child of states) {
      const work = child.linkRecords(this.parent.state)
      const increment = async () => {
        this.check()
        return work.next().done
      }
      while (!(await this.options.background.run(increment)));
    }
    await this.save(states)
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

  private async campaign(child: Replica): Promise<void> {
    const { loop, clock } = this.options
    const { term } = child.raft
    // Once the term has risen, the vote itself has started, and another campaign would only interrupt it.
    for (let i = 0; i < campaigns.countMax && child.raft.term === term && !loop.isStopped; i++) {
      if (child.halted !== null) return
      child.raft.campaign()
      loop.touch(child)
      await sleep(clock, campaigns.everyMs)
    }
  }
}

/** Lets watches continue in each child that has yet to apply an entry. `shardCount` is the parent's. */
function inheritChanges(children: readonly Replica[], parent: Replica, shardCount: number): void {
  const { ofKey, ofDatabase } = dividerOf(
    { shard: parent.group, shardCount, doublings: parent.doublings },
    () => neither,
  )
  const halfOf = (key: Bytes, database: number) => (database === 0 ? ofKey(key) : ofDatabase(database)) >> 1
  for (const ring of ['changes', 'movements'] as const) {
    const halves = parent[ring].divide(halfOf)
    for (const [half, child] of children.entries())
      if (child.appliedIndex === parent.appliedIndex) child[ring].inherit(parent[ring], halves[half]!)
  }
}

/** The ID of a node's replica of the first child, or undefined if it has none. */
export function firstIdAt({ voters, learners }: ChildMembers, node: string): number | undefined {
  return [...voters, ...learners].find(member => member.node === node)?.replica
}

function configurationOf(parent: Replica, named: ChildMembers, half: number): Configuration {
  const { forced, members } = parent.configuration
  // A parent that an operator has forced since the decision has lost the other voters of its children too (replica/forced.ts).
  const own = named.voters.concat(named.learners).filter(({ node }) => node === members[0]!.node)
  const isForced = forced !== undefined && members.length === 1 && named.voters.some(each => each !== own[0])
  const { voters, learners } = isForced ? { voters: own, learners: [] } : named
  const applied = { index: parent.appliedIndex, term: parent.appliedTerm }
  const idsOf = (members: ChildMembers['voters']) =>
    members.map(({ replica }) => replica + half).sort((a, b) => a - b)
  return {
    group: 2 * parent.group + half,
    doublings: parent.doublings + 1,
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
