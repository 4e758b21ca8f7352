/** Holds and releases all shards for a rewind. docs/internals/rewind.md has the safety argument. Every call can be repeated at any node. */

import { notReady } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { type HeldShard, shardHold, shardRelease } from '../../../core/commands/keys/hold-commands.ts'
import { streamDrop } from '../../../core/commands/streams/streams.ts'
import { rangesOf } from '../../../core/keyspace/streams/deleted-streams.ts'
import { goneOf } from '../../../core/metadata/gone-streams.ts'
import { metaGroup, type RewindRecord } from '../../../core/metadata/metadata.ts'
import type { ChangeRewind, EndRewind, StartRewind } from '../../../core/metadata/rewinds.ts'
import { callOthers } from '../every-node.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component } from '../part.ts'
import { type CallTarget, runCommand, type Session } from '../ports.ts'
import type { WaitingPops } from '../pubsub/waiting-pops.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { StreamTails } from '../streams/tails.ts'
import type { KeySelection, RewindReport, WaitingClient } from './ports.ts'
import { drainMsMax, type RewindPause } from './rewind-pause.ts'

interface Options extends NodeContext {
  readonly storage: Pick<NodeOptions, 'spareBytes' | 'journal' | 'disk'>
  readonly pops: Pick<WaitingPops, 'all'>
  readonly tails: Pick<StreamTails, 'fetchedStreams'>
  readonly pause: Pick<RewindPause, 'drain'>
  readonly router: CallTarget
  /** Returns true when this node's metadata has every change that was committed before the call. */
  readonly catchUp: () => Promise<boolean>
}

export interface Held {
  readonly rewind: RewindRecord
  /** Every entry so far is stamped at or before this time, and every further entry of a shard after it. */
  readonly timeMs: number
  /** The databases that can have keys. */
  readonly databases: readonly number[]
}

const shardsAtOnce = 32
const pollMs = 20
const reportMsMax = 3_000
const namedClientsMax = 100
/** The rounds take 30 s in all, which is six times as long as a call waits without progress by default. */
const drainRoundsMax = 15

export class Rewinds extends Component<Options> {
  /** What this node contributes to the preview of a rewind. */
  report(selection: KeySelection): RewindReport {
    const { nodeId, host, storage, pops, tails } = this.options
    const waiting = pops.all().flatMap(({ keys, database = 0, origin }): WaitingClient[] => {
      if (database !== (selection.database ?? database)) return []
      const key = keys
        .map(each => toLatin1(each))
        .find(name => selection.prefixes.some(each => name.startsWith(each)))
      const { client: address = '', user = null, clientName: name = '' } = origin ?? {}
      return key === undefined ? [] : [{ address, user, name, database, key }]
    })
    return {
      nodeId,
      shards: [...host.all()].map(({ group }) => group).filter(group => group !== metaGroup),
      spareBytes: storage.spareBytes?.(),
      journalBytes: storage.journal.budgetBytes,
      isNearlyFull: (storage.disk?.state ?? 'ok') !== 'ok',
      waitingCount: waiting.length,
      waiting: waiting.slice(0, namedClientsMax),
      fetchedStreams: tails.fetchedStreams,
    }
  }

  /** Collects the reports of the nodes that respond. The shards either continue without a silent node, or cannot be held anyway. */
  async inspect(selection: KeySelection): Promise<RewindReport[]> {
    const reports = await callOthers(this.options, 'rewind-report', selection, reportMsMax)
    return [this.report(selection), ...reports.filter(each => each !== null)]
  }

  /** Starts or resumes a rewind. Returns once no client can read or write, and every transaction is applied everywhere or nowhere. */
  async hold(request: StartRewind, session: Session | null): Promise<Held> {
    const { metadata, decide } = this.options
    requireJoined(metadata())
    const plan = () => ({ command: 'META.REWIND.START', request })
    const { response: rewind } = await decide<RewindRecord>(session, plan)
    if (rewind.phase === 'holding') await this.drainNodes(rewind)
    // A held shard prepares and commits nothing, so once it has no prepared piece left, no transaction can change it.
    const drained = await this.holdUntil(
      rewind,
      ({ prepared }) => prepared === 0,
      'a transaction has not finished',
    )
    const timeMs = Math.max(rewind.seenMs, ...drained.map(each => each.timeMs))
    // The leaders' clocks differ, and a roll-forward goes by their timestamps.
    await this.holdUntil(rewind, each => each.timeMs > timeMs, 'its clock is behind')
    return { rewind, timeMs, databases: [...new Set([0, ...drained.flatMap(each => each.databases)])] }
  }

  /** Repeats until every node has drained in time. If a node never does, the only effect is that its clients get some errors. */
  private async drainNodes({ number }: RewindRecord): Promise<void> {
    const { pause, clock } = this.options
    for (let round = 0; round < drainRoundsMax; round++) {
      const startedMs = clock.now()
      await Promise.all([
        pause.drain(number),
        callOthers(this.options, 'hold-clients', { number }, drainMsMax),
      ])
      if (clock.now() - startedMs < drainMsMax - pollMs) return
    }
  }

  private holdUntil({ number }: RewindRecord, isMet: (shard: HeldShard) => boolean, why: string) {
    const { clock, timeoutMsMax } = this.options
    const untilMs = clock.now() + timeoutMsMax
    return this.inAllShards(async shard => {
      for (; ; await sleep(clock, pollMs)) {
        const { reply } = await runCommand(this.options, shardHold.name, [number], { shard })
        assert(reply.kind === 'value', 'SHARD.HOLD returns JSON')
        const held: HeldShard = JSON.parse(toUtf8(reply.value))
        if (isMet(held)) return held
        if (clock.now() > untilMs) throw notReady(`shard ${shard} cannot be rewound yet: ${why}`)
      }
    })
  }

  /** Must precede the first change of any data. */
  change(request: ChangeRewind): Promise<RewindRecord> {
    return this.options.meta('META.REWIND.CHANGE', request)
  }

  /** Serves clients again, with the data as it is. */
  async release(request: EndRewind): Promise<void> {
    const { meta, metadata, catchUp } = this.options
    requireJoined(metadata())
    const number = await meta<number>('META.REWIND.RELEASE', request)
    if (number === 0) return
    if (!(await catchUp())) throw notReady('its metadata is behind')
    const deleted = rangesOf(goneOf(requireJoined(metadata())))
    await this.inAllShards(async shard => {
      // A node with stale metadata would otherwise commit a key together with a record for a stream that was replaced.
      await runCommand(this.options, streamDrop.name, ['RANGES', ...deleted.flat()], { shard })
      await runCommand(this.options, shardRelease.name, [number], { shard })
    })
    await meta('META.REWIND.END', request)
    await catchUp()
  }

  private inAllShards<Result>(work: (shard: number) => Promise<Result>): Promise<Result[]> {
    const { shardCount } = requireJoined(this.options.metadata()).settings
    return inParallel([...Array(shardCount).keys()], shardsAtOnce, work)
  }
}
