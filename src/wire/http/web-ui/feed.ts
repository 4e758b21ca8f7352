/**
 * `/page/events`: the state of the cluster, one message per second (api/json/cluster-view.ts). A message is built once for all
 * readers, and only while there are any. It never waits for the metrics of other nodes, so a dead node cannot delay it.
 */

import { archiveText } from '../../../base/api/health/archives.ts'
import { downNodes, shardState } from '../../../base/api/health/availability.ts'
import { lagByNode } from '../../../base/api/health/lag.ts'
import { verdictOf } from '../../../base/api/health/verdict.ts'
import { addHeat, packHeat } from '../../../base/api/heat.ts'
import type { ClusterPart, Overview, PageNode, ShardRow, Size } from '../../../base/api/json/cluster-view.ts'
import { slotCount } from '../../../base/api/slot.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { ClusterStatus, NodeMetrics, NodeStatus } from '../../../cluster/node/control/ports.ts'
import type { NodeService } from '../../../cluster/node/node-service.ts'
import { statusMessage } from '../../admin/status-messages.ts'
import type { HttpResponse, ResponseSink } from '../exchange.ts'
import { type GroupLag, GroupLags } from '../metrics/group-lag.ts'
import { Seconds } from './seconds.ts'

const tickMs = 1_000
/** How long a node's report is considered current. */
const freshMs = 5_000
/** The latest rows are sent again, because some nodes report them late. */
const settlingSeconds = 5
const secondsMax = 300
/** A reader must reconnect after this time, which authenticates it again. */
const readerMsMax = 60_000

/** Sorts node10 after node9. */
const byName = new Intl.Collator('en', { numeric: true })

type Part = keyof Overview

interface Reader {
  readonly out: ResponseSink
  readonly sinceMs: number
  /** The reader has accepted everything sent so far. */
  isReady: boolean
  /** The reader needs all parts, because it is new or has missed a message. */
  isBehind: boolean
  readonly end: () => void
}

interface Report {
  readonly metrics: NodeMetrics
  readonly atMs: number
  readonly cpu: number
}

export class Feed {
  private readonly service: NodeService
  private readonly clock: Clock
  private readonly lags: GroupLags
  private readonly readers = new Set<Reader>()
  private readonly seconds = new Seconds()
  private readonly reports = new Map<string, Report>()
  private readonly requested = new Set<string>()
  /** The last known leader of each shard. */
  private readonly leaders = new Map<number, string>()
  /** The shard count to which the shard numbers in `leaders` refer. */
  private shardCount = 0
  /** The parts as last sent. */
  private parts = new Map<Part, string>()
  private updatedMs = Number.NEGATIVE_INFINITY
  private isTicking = false

  constructor(service: NodeService, clock: Clock) {
    this.service = service
    this.clock = clock
    this.lags = new GroupLags(service, clock)
  }

  respond(): HttpResponse {
    return {
      status: 200,
      headers: { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' },
      follow: out => this.follow(out),
    }
  }

  private follow(out: ResponseSink): Promise<void> {
    return new Promise(resolve => {
      const reader: Reader = {
        out,
        sinceMs: this.clock.now(),
        isReady: true,
        isBehind: true,
        end: () => {
          this.readers.delete(reader)
          resolve()
        },
      }
      if (out.signal.aborted) {
        resolve()
        return
      }
      out.signal.addEventListener('abort', reader.end, { once: true })
      this.readers.add(reader)
      // The first reader does not wait for the next second.
      if (!this.isTicking) this.tick()
      else this.send(reader, this.message([...this.parts.keys()]))
    })
  }

  private tick(): void {
    this.isTicking = this.readers.size > 0
    if (!this.isTicking) return
    // Scheduled first, so that a failure does not end the updates.
    this.clock.after(tickMs, () => this.tick())
    const nowMs = this.clock.now()
    const changed = this.update(nowMs)
    const changes = this.message(changed)
    let all: string | null = null
    for (const reader of [...this.readers]) {
      if (nowMs - reader.sinceMs >= readerMsMax) reader.end()
      else if (!reader.isReady) reader.isBehind = true
      else if (!reader.isBehind) this.send(reader, changes)
      else {
        all ??= this.message([...this.parts.keys()])
        this.send(reader, all)
      }
    }
  }

  private send(reader: Reader, message: string): void {
    reader.isReady = false
    reader.isBehind = false
    void reader.out.write(message).then(() => {
      reader.isReady = true
    })
  }

  /** Only a complete message carries all five minutes of `seconds`. */
  private message(parts: readonly Part[]): string {
    const isWhole = parts.length === this.parts.size
    const texts = parts.map(part => {
      const text = part === 'seconds' && isWhole ? this.secondsText(secondsMax) : this.parts.get(part)!
      return `"${part}":${text}`
    })
    return `data: {${texts.join(',')}}\n\n`
  }

  /** Returns the parts that have changed. */
  private update(nowMs: number): Part[] {
    // After a time without readers, the stored parts are outdated.
    if (nowMs - this.updatedMs > freshMs) this.parts = new Map()
    this.updatedMs = nowMs
    const found = this.service.status()
    // This order determines the colors and positions of the nodes.
    const nodes = found.nodes.toSorted((a, b) => byName.compare(a.nodeId, b.nodeId))
    const status = { ...found, nodes }
    const members = new Set(nodes.map(({ nodeId }) => nodeId))
    this.seconds.keep(members)
    for (const node of this.reports.keys()) if (!members.has(node)) this.reports.delete(node)
    for (const { nodeId, state } of nodes) if (state !== 'dead') this.poll(nodeId)
    const message = statusMessage(status)
    const next: Readonly<Record<Part, string>> = {
      cluster: JSON.stringify(this.cluster(status, message, nowMs)),
      shards: JSON.stringify(this.shardRows(message)),
      seconds: this.secondsText(settlingSeconds),
      heat: JSON.stringify(this.heat(nowMs)),
      ring: JSON.stringify(this.service.metrics.ring()),
      sizes: JSON.stringify(this.sizes(status, nowMs)),
      lags: JSON.stringify(this.largestLags()),
    }
    const changed = (Object.keys(next) as Part[]).filter(part => next[part] !== this.parts.get(part))
    for (const part of changed) this.parts.set(part, next[part])
    return changed
  }

  private secondsText(count: number): string {
    // Not all nodes have reported the latest second yet.
    return JSON.stringify(this.seconds.rows(this.seconds.lastOf(this.service.nodeId) - 1, count))
  }

  private poll(node: string): void {
    if (this.requested.has(node)) return
    this.requested.add(node)
    this.service.metrics
      .of(node, this.seconds.lastOf(node))
      .then(
        metrics => {
          const before = this.reports.get(node)
          const atMs = this.clock.now()
          const spent = (metrics.stats.cpu_s ?? 0) - (before?.metrics.stats.cpu_s ?? 0)
          const cpu =
            before === undefined ? 0 : Math.max(0, (spent * 1_000) / Math.max(1, atMs - before.atMs))
          this.reports.set(node, { metrics, atMs, cpu })
          this.seconds.add(node, metrics.second, metrics.rows)
          if (metrics.rows.length > settlingSeconds) for (const reader of this.readers) reader.isBehind = true
        },
        // The node is down or too old to report metrics, so it is shown without them.
        () => {},
      )
      .finally(() => this.requested.delete(node))
  }

  /** Prefers the leader's replica. A learner may hold only part of the data. */
  private sizes({ shards }: ClusterStatus, nowMs: number): (Size | null)[] {
    const sizes = shards.map((): Size | null => null)
    for (const [node, { metrics, atMs }] of this.reports) {
      if (nowMs - atMs >= freshMs) continue
      for (const [index, keys, bytes] of metrics.sizes ?? []) {
        const shard = shards[index]
        if (shard?.leader === node || (sizes[index] === null && shard?.voters.includes(node)))
          sizes[index] = [keys, bytes]
      }
    }
    return sizes
  }

  private largestLags(): Overview['lags'] {
    const byStream = new Map<string, GroupLag>()
    for (const lag of this.lags.read())
      if (lag.records > 0 && !byStream.has(lag.stream)) byStream.set(lag.stream, lag)
    return { largest: [...byStream.values()], isComplete: this.lags.isComplete }
  }

  private heat(nowMs: number): string {
    const known = [...this.reports.values()].filter(({ atMs }) => nowMs - atMs < freshMs)
    const active = known.filter(({ metrics }) => metrics.heat !== '')
    if (active.length < 2) return active[0]?.metrics.heat ?? ''
    const rates = new Float32Array(slotCount)
    for (const { metrics } of active) addHeat(metrics.heat, rates)
    return packHeat(rates)
  }

  private cluster(status: ClusterStatus, message: StatusResponse, nowMs: number): ClusterPart {
    const down = downNodes(message)
    const { clusterId, timeMs, level, doublings = 0, nodes, meta, backups } = status
    const scheduledMs = backups.find(({ error }) => error === '')?.finishedMs ?? null
    const { movesBlocked: _, ...rebalance } = status.rebalance
    return {
      clusterId,
      nodeId: this.service.nodeId,
      timeMs,
      level,
      shardEpoch: doublings,
      metaLeader: meta.leader,
      nodes: nodes.map(node => this.node(node, down.has(node.nodeId), nowMs)),
      rebalance,
      lagging: lagByNode(message.lagging),
      verdict: verdictOf(message),
      backupMs: this.service.eventLog.backupMs() ?? scheduledMs,
      archives: message.archives.map(each => ({
        id: each.archiveId,
        location: each.location,
        text: archiveText(each),
      })),
      jobs: this.jobs(nowMs),
    }
  }

  /**
   * The backups and restores in progress. One that has switched to another node is reported by both nodes for a while, and is listed once.
   */
  private jobs(nowMs: number): ClusterPart['jobs'] {
    const jobs = [...this.reports.values()]
      .flatMap(({ metrics, atMs }) => (nowMs - atMs < freshMs ? (metrics.jobs ?? []) : []))
      .sort((a, b) => a.id.localeCompare(b.id) || b.doneBytes - a.doneBytes)
    return jobs.filter(({ id }, i) => id !== jobs[i - 1]?.id)
  }

  /** A shard that is electing keeps its previous leader, so that the ring does not flicker during a leadership transfer. */
  private shardRows(status: StatusResponse): ShardRow[] {
    const down = downNodes(status)
    const indexes = new Map(status.nodes.map(({ nodeId }, i) => [nodeId, i]))
    const indexesOf = (ids: readonly string[]) =>
      ids.flatMap(id => indexes.get(id) ?? []).sort((a, b) => a - b)
    if (status.shards.length !== this.shardCount) this.leaders.clear()
    this.shardCount = status.shards.length
    return status.shards.map(shard => {
      const state = shardState(shard, down)
      if (state !== 'electing') this.leaders.set(shard.shardId, state === 'serving' ? shard.leader : '')
      const leader = indexes.get(this.leaders.get(shard.shardId) ?? '')
      const row = [
        leader ?? -1,
        indexesOf(shard.voters),
        indexesOf(shard.learners),
        Number(shard.term),
        state,
      ] as const
      const lagging = lagByNode(status.lagging.filter(({ shardId }) => shardId === shard.shardId))
      return lagging.length === 0 ? row : [...row, lagging]
    })
  }

  private node(node: NodeStatus, isDown: boolean, nowMs: number): PageNode {
    const { nodeId, clientAddress, address, zone, state, disk = 'ok', level, replicas, leaders } = node
    const report = this.reports.get(nodeId)
    const isFresh = report !== undefined && nowMs - report.atMs < freshMs && !isDown
    return {
      nodeId,
      clientAddress,
      address,
      zone,
      state,
      disk,
      level,
      replicas,
      leaders,
      ...(node.version === undefined ? {} : { version: node.version }),
      ...(node.loadPercent === undefined ? {} : { loadPercent: node.loadPercent }),
      silentMs: Math.round(node.silentMs ?? 0),
      isDown,
      own: isFresh ? ownOf(report) : null,
    }
  }
}

function ownOf({ metrics: { rows, stats, clockAheadMs, sizes }, cpu }: Report): PageNode['own'] {
  const [reads = 0, writes = 0] = rows.at(-1) ?? []
  return {
    operations: reads + writes,
    cpu: Number(cpu.toFixed(3)),
    size: sizes?.reduce<Size>((sum, [, keys, bytes]) => [sum[0] + keys, sum[1] + bytes], [0, 0]) ?? null,
    memoryBytes: stats.rss_bytes ?? 0,
    uptimeSeconds: Math.floor(stats.uptime_s ?? 0),
    diskFreeBytes: stats.disk_free_bytes ?? 0,
    diskTotalBytes: stats.disk_total_bytes ?? 0,
    clockAheadMs,
  }
}
