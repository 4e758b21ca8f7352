/**
 * An operator who creates, changes and deletes streams while the faults happen. Copies of its calls reach other nodes late, and so
 * do copies of the requests that the nodes send to the meta shard for it. Each call must act at most once:
 *
 * - A name is used for one creation, so it never has a second ID.
 * - A retention is used for one change, so the stream never returns to it.
 */
import { hasCode } from '../../src/base/errors.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import type { Session } from '../../src/cluster/node/ports.ts'
import { sessionId } from '../core/commands/shard.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'
import { oneOf } from './transactions/calls.ts'

const pauseMsMax = 500
const lateMsMax = 2_000
const pollMs = 50
const dayMs = 86_400_000
/** Far from the numbers that the clients give their sessions. */
const firstTail = 60_000
const prefix = 'late'
const plainStream = { partitions: 1, retentionMs: null, retentionBytes: null, ifMissing: false }

type Step = (node: Node, session: Session | null) => Promise<unknown>

interface Seen {
  readonly id: number
  revision: number
  /** In the order in which the stream has had them. */
  readonly retentions: (number | null)[]
}

export class LateCopies {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly seen = new Map<string, Seen>()
  private callCount = 0
  /** The workloads use the stream ID 1 without the catalog, so the first stream must stay. */
  private hasFirstStream = false
  private isOver = false

  constructor(cluster: SimCluster, random: Prng) {
    this.cluster = cluster
    this.random = random
    for (const machine of cluster.machines) this.attach(machine)
    this.next()
    this.poll()
  }

  /** Call it for each new process. */
  attach({ node }: SimMachine): void {
    if (node === null) return
    const execute = node.controller.execute.bind(node.controller)
    node.controller.execute = (command, request, hops, once) => {
      const { name } = (request ?? {}) as { readonly name?: unknown }
      const isOwn = typeof name === 'string' && name.startsWith(prefix)
      if (isOwn && (hops ?? 0) === 0 && this.random.next() < 0.3)
        this.later(({ controller }) => controller.execute(command, request, 0, once))
      return execute(command, request, hops, once)
    }
  }

  end(): void {
    this.isOver = true
  }

  private next(): void {
    const { cluster, random } = this
    cluster.world.at(random.next() * pauseMsMax, () => {
      if (this.isOver) return
      this.send(node => {
        if (!this.hasFirstStream) return this.createFirstStream(node)
        const count = this.callCount++
        const step = stepOf(count)
        if (random.next() < 0.25) return step(node, null)
        const id = sessionId(Math.floor(node.clusterClock.timeMs || cluster.world.wallMs), firstTail + count)
        const session = { id, sequence: 1, ackedBelow: 1 }
        this.later(other => step(other, session))
        return step(node, session)
      })
      this.next()
    })
  }

  private async createFirstStream({ streams }: Node): Promise<void> {
    await streams.create({ ...plainStream, name: 'first', ifMissing: true })
    this.hasFirstStream = true
  }

  private later(copy: (node: Node) => Promise<unknown>): void {
    const { world, coverage } = this.cluster
    world.at(this.random.next() * lateMsMax, () => {
      if (!this.isOver) this.send(node => copy(node).then(() => coverage.see('lateCopyAnswered')))
    })
  }

  private send(work: (node: Node) => Promise<unknown>): void {
    const { machines, violations } = this.cluster
    const { node, clock } = oneOf(this.random, machines)
    if (node?.isServing() !== true || clock.isPaused) return
    work(node).catch((error: Error) => {
      if (!hasCode(error)) violations.push(`a change of a stream has failed: ${error.stack}`)
    })
  }

  private poll(): void {
    const { machines, world, violations } = this.cluster
    const streams = machines.flatMap(({ node }) => [...(node?.controller.metadata?.streams.values() ?? [])])
    for (const { name, id, revision = 0, retentionMs } of streams) {
      if (!name.startsWith(prefix)) continue
      const seen = this.seen.get(name) ?? { id, revision, retentions: [retentionMs] }
      this.seen.set(name, seen)
      if (id !== seen.id) violations.push(`the stream ${name} was created twice by one call`)
      if (id !== seen.id || revision <= seen.revision) continue
      seen.revision = revision
      if (retentionMs === seen.retentions.at(-1)) continue
      if (seen.retentions.includes(retentionMs))
        violations.push(`a late copy has set the retention of ${name} back to ${retentionMs} ms`)
      seen.retentions.push(retentionMs)
    }
    if (!this.isOver) world.at(pollMs, () => this.poll())
  }
}

/** Each stream is created, changed three times, and deleted. */
function stepOf(count: number): Step {
  const name = `${prefix}${Math.floor(count / 5)}`
  const retentionMs = dayMs + count
  const options = { ...plainStream, name, retentionMs }
  if (count % 5 === 0) return ({ streams }, session) => streams.create(options, session)
  if (count % 5 === 4) return ({ streams }, session) => streams.delete(name, undefined, undefined, session)
  return ({ streams }, session) => streams.change(name, { retentionMs }, session)
}
