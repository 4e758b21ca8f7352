/**
 * Drives a doubling through its phases, on the meta leader (docs/internals/doubling.md). Each round starts from the metadata and from
 * the nodes' reports, so a new leader continues where it finds them.
 */

import { hasCode } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { fromUtf8 } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { shardClose } from '../../../core/commands/doubling/steps.ts'
import { type HoldStep, holdMsMax, type TimedHold } from '../../../core/metadata/doubling.ts'
import { reorderedFence } from '../../../core/metadata/fence-ranges.ts'
import { type ClusterMetadata, membersOf, metaGroup } from '../../../core/metadata/metadata.ts'
import type { Member } from '../../../core/raft/member.ts'
import type { Archives } from '../archive/archives.ts'
import { hasMajority } from '../control/majority.ts'
import { Component, every, type Part, promptMs } from '../part.ts'
import { callNode } from '../peer-methods.ts'
import { plainCall } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import { longCallLimits } from '../routing/long-calls.ts'
import type { ShardCalls } from '../routing/shard-calls.ts'
import { type CallPause, checkpointMsMax } from './call-pause.ts'
import type { DoublingReport } from './ports.ts'
import type { Splits } from './splits.ts'

export interface DriverOptions extends NodeContext {
  readonly execute: <Response>(command: string, request: unknown) => Promise<Response>
  readonly shards: Pick<ShardCalls, 'call'>
  readonly splits: Pick<Splits, 'report'>
  readonly pause: Pick<CallPause, 'prepare' | 'start'>
  readonly archives: Pick<Archives, 'delaysFinish'>
}

const roundMs = 100
const reportMsMax = 1_000
/** Progress is recorded at most this often, because each record makes every node read the metadata again. */
const recordMs = 1_000
/** Each attempt to hold the shards delays clients, so one that has failed is repeated after a growing delay. */
const retryMs = { min: 1_000, max: 60_000 }
/** How long the parents are retained for running nodes that have not split yet. After that, those nodes need snapshots. */
const stragglersMsMax = 10_000
/** The parents are always retained this long, so that their destruction does not delay the elections and the calls that have waited. */
const settleMs = 1_000
const closePollMs = 5
/** A long call can start while the nodes wait for another one, so the next round waits again. */
const longCallWaitsMax = 3
/**
 * An overloaded cluster, or one whose nodes are far apart, never has a moment for a short hold. Once the delay between the attempts has
 * grown this far, which takes half a minute, the hold may take longer. The pause then stays below the clients' default timeout.
 */
const patience = { delayMsMin: 16_000, extraMs: 1_500 }

/** The reports by node. A node that has not responded under the current count has none. */
type Reports = ReadonlyMap<string, DoublingReport>

export class Driver extends Component<DriverOptions> implements Part {
  readonly periodic = [every(promptMs, () => this.tick())]
  private isRunning = false
  private nextRoundMs = Number.NEGATIVE_INFINITY
  private recordedMs = Number.NEGATIVE_INFINITY
  /** The last attempt to hold the shards that has failed. */
  private failure: { readonly why: string; readonly delayMs: number; readonly untilMs: number } | null = null
  private longCallWaits = 0
  private quorumsSinceMs: number | null = null

  tick(): void {
    const { host, clock, log } = this.options
    const metadata = this.options.metadata()
    if (metadata?.doubling === undefined) this.failure = this.quorumsSinceMs = null
    if (metadata?.doubling === undefined || host.group(metaGroup)?.isLeader !== true) return
    if (this.isRunning || clock.now() < this.nextRoundMs) return
    this.isRunning = true
    this.round(metadata)
      .catch((error: Error) => log.debug('a round of the doubling was interrupted', { error: error.message }))
      .finally(() => {
        this.isRunning = false
        this.nextRoundMs = clock.now() + roundMs
      })
  }

  private async round(metadata: ClusterMetadata): Promise<void> {
    switch (metadata.doubling!.phase) {
      case 'preparing':
        return await this.prepare(metadata, await this.survey(metadata))
      case 'holding':
        // The round that started this hold has ended without a decision, here or at a former leader.
        return await this.release(metadata.lastHold!, 'another attempt to pause the clients')
      case 'splitting':
        return await this.finish(metadata, await this.survey(metadata))
    }
  }

  private running({ nodes }: ClusterMetadata): string[] {
    const { isDown } = this.options
    return nodes.flatMap(({ nodeId, state }) => (state === 'left' || isDown(nodeId) ? [] : [nodeId]))
  }

  private async survey(metadata: ClusterMetadata): Promise<Reports> {
    const { nodeId, splits } = this.options
    const reports = new Map<string, DoublingReport>()
    const query = async (node: string) => {
      const report =
        node === nodeId ? splits.report() : await callNode(this.options, node, 'doubling', {}, reportMsMax)
      if (report.doublings === (metadata.doublings ?? 0)) reports.set(node, report)
    }
    await Promise.allSettled(this.running(metadata).map(query))
    return reports
  }

  private async prepare(metadata: ClusterMetadata, reports: Reports): Promise<void> {
    const { clock, isDown } = this.options
    const members = unsplit(metadata, reports).flatMap(([, record]) =>
      membersOf(record).filter(({ node, replica }) => !isDown(node) && !record.unfit.includes(replica)),
    )
    const shares = new Map([...reports.values()].flatMap(each => each.progress))
    const ready = new Set([...reports.values()].flatMap(each => each.ready))
    const done = members.reduce((sum, { replica }) => sum + (shares.get(replica) ?? 0), 0)
    const isRetryDue = clock.now() >= (this.failure?.untilMs ?? 0)
    const obstacle = this.obstacle(metadata, reports) ?? (isRetryDue ? undefined : this.failure?.why)
    if (obstacle === undefined && members.every(({ replica }) => ready.has(replica)))
      return await this.attempt(metadata, reports)
    const lacksIds = members.some(({ replica }) => metadata.children?.[replica] === undefined)
    const measured = Math.floor((100 * done) / Math.max(1, members.length))
    // A late report or a replica that has just moved lowers the percentage for a moment. It really falls only in these cases, which discard
    // the copies.
    const startsOver =
      metadata.isPaused ||
      metadata.restore !== undefined ||
      [...reports.values()].some(each => each.lackingBytes > 0 || each.lacksMemory === true)
    const percent = startsOver ? measured : Math.max(measured, metadata.doubling!.percent)
    await this.record(metadata, percent, obstacle, lacksIds)
  }

  /** What keeps the shards from being held, apart from the copying. It continues the words "it waits for". */
  private obstacle(metadata: ClusterMetadata, reports: Reports): string | undefined {
    const { isDown, leaderOf } = this.options
    if (metadata.isPaused) return 'the rebalancing to be resumed'
    if (metadata.restore !== undefined) return 'a restore to finish'
    const { fences, settings, doubling, level } = metadata
    const fence = reorderedFence(fences?.fences, settings.shardCount, 2 * settings.shardCount)
    // Such a fence was created after the request. Below `fenceRanges`, the metadata does not say whether the request was forced.
    if (fence !== undefined && doubling!.isForced !== true && level >= featureLevels.fenceRanges)
      return `shard-count --force, because a fence would reorder its events`
    for (const [shard, record] of unsplit(metadata, reports)) {
      const isUsable = ({ node, replica }: Member) => !isDown(node) && !record.unfit.includes(replica)
      if (!hasMajority(record.voters, isUsable)) return `a quorum of shard ${shard}`
      if (leaderOf(shard) === null) return `a leader of shard ${shard}`
    }
    for (const node of this.running(metadata)) {
      const report = reports.get(node)
      if (report === undefined) return `a response from ${node}`
      if (report.lackingBytes > 0) return `${bytesText(report.lackingBytes)} of disk space on ${node}`
      if (report.lacksMemory === true) return `more memory or fewer replicas on ${node}`
      if (report.hasCopies) return 'a backup to finish'
    }
    const [moving] = unsplit(metadata, reports).find(([, record]) => record.operation !== null) ?? []
    return moving === undefined ? undefined : `the move of shard ${moving}`
  }

  private async record(metadata: ClusterMetadata, percent: number, waitsFor?: string, isDue = false) {
    const { clock, execute } = this.options
    const { doubling, doublings = 0 } = metadata
    const isNew = percent !== doubling!.percent || waitsFor !== doubling!.waitsFor
    // Operations come and go during a rebalancing, so requests for missing IDs are limited to the same rate as records of progress.
    if (!(isNew || isDue) || clock.now() < this.recordedMs + recordMs) return
    this.recordedMs = clock.now()
    await execute('META.DOUBLING.REPORT', { doublings, percent, waitsFor })
  }

  /** Waits for long calls before it holds the shards. A pause during a long call would fail, after all clients have waited for it. */
  private async attempt(metadata: ClusterMetadata, reports: Reports): Promise<void> {
    const { nodeId, pause } = this.options
    const nodes = this.running(metadata)
    const timeoutMs = checkpointMsMax + longCallLimits.waitMsMax + reportMsMax
    const waitAt = (node: string) =>
      node === nodeId ? pause.prepare() : callNode(this.options, node, 'await-long-calls', {}, timeoutMs)
    const waits = await Promise.all(nodes.map(waitAt))
    const extraMs = (this.failure?.delayMs ?? 0) < patience.delayMsMin ? 0 : patience.extraMs
    const busy = nodes.find((_, i) => waits[i]!.state !== 'none' && waits[i]!.waitedMs >= extraMs)
    const haveEnded = waits.every(({ state }) => state !== 'running')
    if (busy !== undefined && haveEnded && ++this.longCallWaits < longCallWaitsMax) return
    this.longCallWaits = 0
    if (busy === undefined) await this.hold(metadata, reports, extraMs)
    else this.postpone(longCallsAt(busy))
  }

  private async hold(metadata: ClusterMetadata, reports: Reports, extraMs: number): Promise<void> {
    const { clock, execute } = this.options
    const untilMs = clock.now() + holdMsMax + extraMs
    const request = { doublings: metadata.doublings ?? 0, split: endedIn(metadata, reports) }
    const { hold } = await execute<HoldStep>('META.DOUBLING.HOLD', request)
    // Each attempt postpones checkpoints and delays long calls, so even an attempt that got no hold must not be repeated at once.
    if (hold === 0) return this.postpone('the meta shard to accept a pause')
    // Suppresses records of progress for now. One would prolong the pause, in which it is normal for a child to lack a quorum.
    this.recordedMs = clock.now()
    // The nodes come first, so that their transactions finish instead of meeting a closed shard.
    const why =
      (await this.pauseNodes(metadata, { hold, extraMs })) ??
      (await this.closeShards(unsplit(metadata, reports), hold, untilMs))
    const decide = () => execute<{ isDecided: boolean }>('META.DOUBLING.DECIDE', { hold, extraMs })
    if (why === undefined && (await decide()).isDecided) this.failure = this.quorumsSinceMs = null
    else await this.release(hold, why ?? 'a moment in which the cluster responds quickly')
  }

  private async release(hold: number, why: string): Promise<void> {
    this.postpone(why)
    await this.options.execute('META.DOUBLING.RELEASE', { hold, waitsFor: why })
  }

  private postpone(why: string): void {
    const delayMs = Math.min(retryMs.max, 2 * (this.failure?.delayMs ?? retryMs.min / 2))
    this.failure = { why, delayMs, untilMs: this.options.clock.now() + delayMs }
  }

  /** Returns what the doubling waits for, unless every running node has paused. */
  private async pauseNodes(
    metadata: ClusterMetadata,
    hold: Required<TimedHold>,
  ): Promise<string | undefined> {
    const { nodeId, pause } = this.options
    const nodes = this.running(metadata)
    const results = await Promise.allSettled(
      nodes.map(node =>
        node === nodeId
          ? pause.start(hold)
          : callNode(this.options, node, 'pause-calls', hold, holdMsMax + hold.extraMs),
      ),
    )
    const at = results.findIndex(each => each.status === 'rejected')
    if (at === -1) return undefined
    const isBusy = hasCode((results[at] as PromiseRejectedResult).reason, 'NOT_READY')
    return isBusy ? longCallsAt(nodes[at]!) : `a response from ${nodes[at]}`
  }

  /** Returns what the doubling waits for, unless every shard is closed by this hold and has no piece. */
  private async closeShards(open: ReturnType<typeof unsplit>, hold: number, untilMs: number) {
    const { clock, shards } = this.options
    const args = [fromUtf8(String(hold))]
    const close = async (shard: number): Promise<string | undefined> => {
      for (; clock.now() < untilMs; await sleep(clock, closePollMs)) {
        const call = plainCall(shardClose.name, args, untilMs - clock.now())
        const outcome = await shards.call({ shard, command: shardClose, args }, call)
        if (outcome.status !== 'applied') return `a response from shard ${shard}`
        const { reply } = outcome.result
        if (reply.kind === 'success' && reply.success) return undefined
      }
      return `the transactions in shard ${shard} to finish`
    }
    return (await Promise.all(open.map(([shard]) => close(shard)))).find(Boolean)
  }

  private async finish(metadata: ClusterMetadata, reports: Reports): Promise<void> {
    const { clock, execute, isDown } = this.options
    const started = new Set([...reports.values()].flatMap(each => each.started))
    const hasStarted = ({ replica }: Member) => started.has(replica)
    // Until a majority of a child has its rows, the parents may be the only replicas that have them.
    const [weak] = dataShards(metadata).find(([, { voters }]) => !hasMajority(voters, hasStarted)) ?? []
    if (weak !== undefined) return await this.record(metadata, 100, `the replicas of shard ${weak} to start`)
    this.quorumsSinceMs ??= clock.now()
    const hasStragglers = dataShards(metadata).some(([, { voters, unfit }]) =>
      voters.some(each => !hasStarted(each) && !isDown(each.node) && !unfit.includes(each.replica)),
    )
    if (clock.now() < this.quorumsSinceMs + (hasStragglers ? stragglersMsMax : settleMs)) return
    if (this.options.archives.delaysFinish())
      return await this.record(metadata, 100, 'an archive to catch up')
    await execute('META.DOUBLING.FINISH', { doublings: metadata.doublings })
  }
}

const longCallsAt = (node: string) => `long calls at ${node} to finish`

const dataShards = ({ shards }: ClusterMetadata) => [...shards].filter(([group]) => group !== metaGroup)

/**
 * The shards that have split although the metadata has no decision, which a forced recovery can lose. Such a shard serves nothing and
 * accepts no piece, so it counts as closed. The decision is then made again, and finds the shard's children.
 */
function endedIn({ level }: ClusterMetadata, reports: Reports): number[] | undefined {
  const ended = new Set([...reports.values()].flatMap(each => each.ended ?? []))
  return ended.size > 0 && level >= featureLevels.repeatedDecisions ? [...ended] : undefined
}

function unsplit(metadata: ClusterMetadata, reports: Reports) {
  const ended = endedIn(metadata, reports) ?? []
  return dataShards(metadata).filter(([shard]) => !ended.includes(shard))
}
