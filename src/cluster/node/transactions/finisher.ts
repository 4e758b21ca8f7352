/**
 * Applies the pieces of committed transactions without entries of their own. The coordinator sends each leader's node one
 * *notice*, and the leader holds each FINISH until its shard's next entry, or for `delayMs`. A call that needs the locks releases it at
 * once (lock-gate.ts).
 *
 * A participant of a parallel commit must keep its piece, or record the outcome, until the primary shard has recorded it. That record
 * would cost a row in every shard, so the FINISH first waits for a message from the primary shard's leader.
 *
 * Safety depends only on the truth of these messages. If one is lost, the coordinator or the resolver sends FINISH itself.
 */
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { done } from '../../../core/commands/shared/replies.ts'
import { decode, decodeIds, encodeIds } from '../../../core/commands/transactions/messages.ts'
import {
  type Participants,
  readParticipants,
  readShards,
  transactionArena,
  transactionIdBytes,
  writeParticipants,
  writeShards,
} from '../../../core/keyspace/transactions/rows.ts'
import { type Call, type CallResult, plainCall } from '../ports.ts'
import type { HeldFinishes, LockGate } from './lock-gate.ts'
import type { Steps } from './steps.ts'

/** Their arguments are a notice, and the IDs of transactions whose primary shard has recorded the commit. */
export const noticeCommand = 'TXN.COMMITTED'
export const recordedCommand = 'TXN.RECORDED'

export const finishLimits = {
  delayMs: 5,
  /** How long a participant waits for the primary shard's record. */
  unrecordedMs: 250,
  /** How long a coordinator waits for a notice to take effect. */
  noticeMs: 1_000,
}

export interface Committed {
  readonly id: string
  readonly primary: number
  readonly participants: Participants
  /** Whether the primary shard is known to have recorded the outcome. */
  readonly isRecorded: boolean
}

/** A transaction of which this node has received a notice. */
interface Notice extends Committed {
  isRecorded: boolean
  readonly receivedMs: number
  /** Its shards whose FINISH has not ended. */
  left: number
  isApplied: boolean
  readonly end: (isApplied: boolean) => void
}

const accepted: CallResult = { reply: done, revision: 0, lagMs: 0 }
const failed: CallResult = { reply: { kind: 'nil' }, revision: 0, lagMs: 0 }

export class Finisher implements HeldFinishes {
  private readonly steps: Steps
  private readonly gate: Pick<LockGate, 'hasWaiters'>
  /** By shard, oldest first. */
  private readonly held = new Map<number, Notice[]>()
  private readonly unrecorded = new ChurnMap<string, Notice>()
  /** The IDs to report as recorded, by node. */
  private recorded = new Map<string, string[]>()
  private isTimerSet = false

  constructor(steps: Steps, gate: Finisher['gate']) {
    this.steps = steps
    this.gate = gate
  }

  // --- At the coordinator -------------------------------------------------------------------------------------------

  /** Resolves with whether all pieces are applied. Somebody waits for those in the shards for which `isAwaited` is true. */
  async finishAll(committed: Committed, isAwaited: (shard: number) => boolean): Promise<boolean> {
    const { nodeId } = this.steps.options
    const nodeOf = (shard: number) => (isAwaited(shard) ? undefined : this.steps.leaderOf(shard))
    const sent = [...groupBy(committed.participants.keys(), nodeOf)].map(async ([node, shards]) => {
      if (node === nodeId) return await this.hold(committed, shards)
      if (node !== undefined && (await this.notify(node, committed, shards))) return true
      return (await Promise.all(shards.map(shard => this.finish(committed, shard)))).every(Boolean)
    })
    return (await this.steps.during(Promise.all(sent))).every(Boolean)
  }

  private async notify(node: string, committed: Committed, shards: readonly number[]): Promise<boolean> {
    const result = await this.send(node, noticeCommand, encodeNotice(committed, shards))
    return result?.reply.kind === 'success'
  }

  private async send(node: string, command: string, args: readonly Bytes[]): Promise<CallResult | null> {
    const { peers, addressOf } = this.steps.options
    const address = addressOf(node)
    if (address === null) return null
    const call = { ...plainCall(command, args, finishLimits.noticeMs), forward: false, hops: 1 }
    return await peers.execute(address, call).catch(() => null)
  }

  // --- At the leaders -----------------------------------------------------------------------------------------------

  /** Responds once the pieces are applied, so that the coordinator can replace a node that fails before. */
  async serveNotice({ args }: Call): Promise<CallResult> {
    const { committed, shards } = decodeNotice(args, this.steps.options.shardCount() ?? 0)
    return (await this.steps.during(this.hold(committed, shards))) ? accepted : failed
  }

  async serveRecorded({ args }: Call): Promise<CallResult> {
    for (const id of decodeIds(args)) this.noteRecorded(id)
    return accepted
  }

  private hold(
    { id, primary, participants, isRecorded }: Committed,
    shards: readonly number[],
  ): Promise<boolean> {
    return new Promise(end => {
      const receivedMs = this.steps.options.clock.now()
      const left = shards.length
      const notice: Notice = { id, primary, participants, isRecorded, receivedMs, left, isApplied: true, end }
      if (!isRecorded) this.unrecorded.set(id, notice)
      for (const shard of shards) {
        const notices = this.held.get(shard)
        const replica = this.steps.options.host.group(shard)
        if (replica?.isLeader !== true || this.gate.hasWaiters(replica)) this.release(notice, shard)
        else if (notices === undefined) this.held.set(shard, [notice])
        else notices.push(notice)
      }
      this.setTimer()
    })
  }

  private noteRecorded(id: string): void {
    const notice = this.unrecorded.get(id)
    if (notice !== undefined) notice.isRecorded = true
  }

  releaseReady(shard: number): void {
    this.releaseIf(shard, notice => isReady(notice, shard))
  }

  releaseAll(shard: number): boolean {
    return this.releaseIf(shard, () => true)
  }

  private releaseIf(shard: number, isDue: (notice: Notice) => boolean): boolean {
    const notices = this.held.get(shard)
    if (notices === undefined || !notices.some(isDue)) return false
    const left = notices.filter(notice => !isDue(notice))
    if (left.length === 0) this.held.delete(shard)
    else this.held.set(shard, left)
    for (const notice of notices.filter(isDue)) this.release(notice, shard)
    return true
  }

  private setTimer(): void {
    if (this.isTimerSet || this.held.size === 0) return
    this.isTimerSet = true
    const { clock } = this.steps.options
    clock.after(finishLimits.delayMs, () => {
      this.isTimerSet = false
      const overdueMs = clock.now() - finishLimits.unrecordedMs
      for (const shard of [...this.held.keys()])
        this.releaseIf(shard, notice => isReady(notice, shard) || notice.receivedMs <= overdueMs)
      this.setTimer()
    })
  }

  private release(notice: Notice, shard: number): void {
    void this.finish(notice, shard).then(isApplied => {
      notice.isApplied &&= isApplied
      if (--notice.left > 0) return
      this.unrecorded.delete(notice.id)
      notice.end(notice.isApplied)
    })
  }

  /** It follows the shard's leader to another node. */
  private async finish(
    { id, primary, participants, isRecorded }: Committed,
    shard: number,
  ): Promise<boolean> {
    const revision = participants.get(shard)!
    const request = {
      id,
      verdict: 'commit',
      revision,
      participants: isRecorded ? undefined : participants,
    } as const
    const isApplied = (await this.steps.finish(shard, request)).status === 'applied'
    if (isApplied && !isRecorded && shard === primary) this.reportRecorded(id, participants)
    return isApplied
  }

  private reportRecorded(id: string, participants: Participants): void {
    this.noteRecorded(id)
    if (this.recorded.size === 0) void Promise.resolve().then(() => this.sendRecorded())
    for (const shard of participants.keys()) {
      const node = this.steps.leaderOf(shard)
      if (node === undefined || node === this.steps.options.nodeId) continue
      const ids = this.recorded.get(node)
      if (ids === undefined) this.recorded.set(node, [id])
      else if (ids.at(-1) !== id) ids.push(id)
    }
  }

  private sendRecorded(): void {
    for (const [node, ids] of this.recorded) void this.send(node, recordedCommand, encodeIds(ids))
    this.recorded = new Map()
  }
}

/** Whether its FINISH would cost no more than at any later time. */
const isReady = ({ isRecorded, primary }: Committed, shard: number) => isRecorded || shard === primary

/** `id(16) · recorded(1) · varint primary shard · participants · the shards of the receiver` */
export function encodeNotice(
  { id, isRecorded, primary, participants }: Committed,
  shards: readonly number[],
): Bytes[] {
  const writer = new ByteWriter()
  writer.latin1(id)
  writer.byte(isRecorded ? 1 : 0)
  writer.varint(primary)
  writeParticipants(writer, participants)
  writeShards(writer, shards)
  return [writer.finish(transactionArena)]
}

/** Throws INVALID_ARGUMENT. */
export function decodeNotice(
  args: readonly Bytes[],
  shardCount: number,
): { readonly committed: Committed; readonly shards: readonly number[] } {
  return decode(args, reader => {
    const id = reader.latin1(transactionIdBytes)
    const isRecorded = reader.byte() !== 0
    const committed = { id, isRecorded, primary: reader.varint(), participants: readParticipants(reader) }
    const shards = readShards(reader)
    if (
      shards.length === 0 ||
      !shards.every(shard => shard < shardCount && committed.participants.has(shard))
    )
      throw new Malformed('a shard without a piece')
    return { committed, shards }
  })
}
