/**
 * Applies the pieces of committed transactions without entries of their own. The coordinator sends each leader's node one
 * *notice*, and the leader holds each FINISH until its shard's next entry, or for `delayMs`. A call that needs the locks releases it at
 * once (lock-gate.ts).
 *
 * A participant of a parallel commit must keep its piece until the primary shard has recorded the outcome, or else record the outcome
 * itself. That would cost a row in every shard, so the FINISH first waits for a message from the primary shard's leader.
 *
 * The calls of a batch must precede, in each shard's log, all writes that are sent after their replies. A leader therefore proposes
 * what it holds in order and ahead of any later write, and a batch is acknowledged only when every leader has its notice.
 * inherited-pieces.ts covers a change of leader.
 *
 * Safety depends only on the truth of these messages. If one is lost, the coordinator or the resolver sends FINISH itself.
 */

import { Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { done, nil } from '../../../core/commands/shared/replies.ts'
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
import { Component } from '../part.ts'
import { type BatchReport, type Call, type CallResult, executeAt, plainCall } from '../ports.ts'
import type { HeldFinishes, LockGate } from './lock-gate.ts'
import type { StepsOptions } from './steps.ts'

/** The argument of the first is a notice. That of the second lists the transactions whose primary shard has recorded the commit. */
export const noticeCommand = 'TXN.COMMITTED'
export const recordedCommand = 'TXN.RECORDED'
/** Sent after a notice. It succeeds if no later write can overtake the transaction with this ID in the receiver's shards. */
export const placedCommand = 'TXN.PLACED'

export const finishLimits = {
  /** As long as a follower may wait for news of a commit. On a busy node, most shards get another entry by then. */
  delayMs: 20,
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
  /** Whether this node led all shards of the notice when it arrived. */
  readonly isPlaced: boolean
  readonly end: (isApplied: boolean) => void
}

const accepted: CallResult = { reply: done, revision: 0, lagMs: 0 }
const failed: CallResult = { reply: nil, revision: 0, lagMs: 0 }

type FinisherOptions = StepsOptions & { readonly gate: Pick<LockGate, 'hasWaiters'> }

export class Finisher extends Component<FinisherOptions> implements HeldFinishes {
  /** By shard, oldest first. */
  private readonly held = new Map<number, Notice[]>()
  private readonly notices = new ChurnMap<string, Notice>()
  /** The IDs to report as recorded, by node. */
  private recorded = new Map<string, string[]>()
  /** The node of each message that awaits its response, by the function that ends the wait. */
  private readonly unanswered = new ChurnMap<() => void, string>()
  private isTimerSet = false
  /** A FINISH that this object sends must not release those behind it. */
  private isSending = false

  // --- At the coordinator -------------------------------------------------------------------------------------------

  /** Resolves with whether all pieces are applied. With `isAwaited`, no leader holds one back. */
  async finishAll(committed: Committed, isAwaited: boolean, batch?: BatchReport): Promise<boolean> {
    const { nodeId, steps } = this.options
    const placing = batch?.placing
    const nodeOf = (shard: number) => (isAwaited ? undefined : steps.leaderOf(shard))
    const sent: Promise<boolean>[] = []
    for (const [node, shards] of groupBy(committed.participants.keys(), nodeOf))
      if (node === undefined)
        for (const shard of shards) {
          sent.push(this.finish(committed, shard))
          placing?.push({ shards: [shard], placed: sent.at(-1)! })
        }
      else {
        const applying = node === nodeId ? this.hold(committed, shards) : this.notify(node, committed, shards)
        sent.push(applying)
        if (node !== nodeId) placing?.push({ shards, placed: this.awaitPlaced(node, committed, applying) })
        else if (!this.isPlaced(committed.id)) placing?.push({ shards, placed: applying })
      }
    return (await steps.during(Promise.all(sent))).every(Boolean)
  }

  private async notify(node: string, committed: Committed, shards: readonly number[]): Promise<boolean> {
    if (await this.send(node, noticeCommand, encodeNotice(committed, shards))) return true
    return (await Promise.all(shards.map(shard => this.finish(committed, shard)))).every(Boolean)
  }

  private async awaitPlaced(node: string, { id }: Committed, applying: Promise<boolean>): Promise<void> {
    if (!(await this.send(node, placedCommand, encodeIds([id])))) await applying
  }

  /** Resolves with whether the node has reported a success. */
  private send(node: string, command: string, args: readonly Bytes[]): Promise<boolean> {
    const { peers, addressOf } = this.options
    const address = addressOf(node)
    if (address === null) return Promise.resolve(false)
    const call = { ...plainCall(command, args, finishLimits.noticeMs), forward: false, hops: 1 }
    return new Promise(resolve => {
      const end = (result?: CallResult) => {
        this.unanswered.delete(end)
        resolve(result?.reply.kind === 'success')
      }
      this.unanswered.set(end, node)
      executeAt(peers, address, call).then(end, () => end())
    })
  }

  /** Stops waiting for a node that is known to be down. */
  noteRefused(node: string): void {
    for (const [end, each] of this.unanswered.entries()) if (each === node) end()
  }

  // --- At the leaders -----------------------------------------------------------------------------------------------

  /** Responds only once the pieces are applied, so that the coordinator can send FINISH itself if this node fails before that. */
  async serveNotice({ args }: Call): Promise<CallResult> {
    const { committed, shards } = decodeNotice(args, this.options.sharding().shardCount)
    return (await this.options.steps.during(this.hold(committed, shards))) ? accepted : failed
  }

  async serveRecorded({ args }: Call): Promise<CallResult> {
    for (const id of decodeIds(args)) this.noteRecorded(id)
    return accepted
  }

  async servePlaced({ args }: Call): Promise<CallResult> {
    return decodeIds(args).every(id => this.isPlaced(id)) ? accepted : failed
  }

  private isPlaced(id: string): boolean {
    return this.notices.get(id)?.isPlaced === true
  }

  private hold(committed: Committed, shards: readonly number[]): Promise<boolean> {
    return new Promise(end => {
      const { clock, host, gate, isWatched } = this.options
      const receivedMs = clock.now()
      const left = shards.length
      const isPlaced = shards.every(shard => host.group(shard)?.isLeader === true)
      const notice: Notice = { receivedMs, left, isApplied: true, isPlaced, end, ...committed }
      this.notices.set(notice.id, notice)
      for (const shard of shards) {
        const notices = this.held.get(shard)
        if (notices === undefined) this.held.set(shard, [notice])
        else notices.push(notice)
        const replica = host.group(shard)
        if (replica?.isLeader !== true || gate.hasWaiters(replica) || isWatched?.(shard) === true)
          this.releaseAll(shard)
      }
      this.setTimer()
    })
  }

  private noteRecorded(id: string): void {
    const notice = this.notices.get(id)
    if (notice !== undefined) notice.isRecorded = true
  }

  releaseReady(shard: number): void {
    this.releaseIf(shard, notice => isReady(notice, shard))
  }

  releaseAll(shard: number): boolean {
    return this.releaseIf(shard, () => true)
  }

  /** Releases the notices that are due, and all before them. */
  private releaseIf(shard: number, isDue: (notice: Notice) => boolean): boolean {
    const notices = this.held.get(shard)
    if (notices === undefined || this.isSending) return false
    const due = notices.splice(0, notices.findLastIndex(isDue) + 1)
    if (notices.length === 0) this.held.delete(shard)
    this.isSending = true
    for (const notice of due) this.release(notice, shard)
    this.isSending = false
    return due.length > 0
  }

  private setTimer(): void {
    if (this.isTimerSet || this.held.size === 0) return
    this.isTimerSet = true
    const { clock } = this.options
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
      this.notices.delete(notice.id)
      notice.end(notice.isApplied)
    })
  }

  /** Sends FINISH as an ordinary call, which follows the shard's leader to another node. */
  private async finish(committed: Committed, shard: number): Promise<boolean> {
    const { id, primary, participants, isRecorded } = committed
    const revision = participants.get(shard)!
    const request = {
      id,
      verdict: 'commit',
      revision,
      participants: isRecorded ? undefined : participants,
    } as const
    const isApplied = (await this.options.steps.finish(shard, request)).status === 'applied'
    if (isApplied && !isRecorded && shard === primary) this.reportRecorded(id, participants)
    return isApplied
  }

  private reportRecorded(id: string, participants: Participants): void {
    this.noteRecorded(id)
    if (this.recorded.size === 0) void Promise.resolve().then(() => this.sendRecorded())
    for (const shard of participants.keys()) {
      const node = this.options.steps.leaderOf(shard)
      if (node === undefined || node === this.options.nodeId) continue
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

/** Whether sending the FINISH now costs no more than sending it later. */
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
