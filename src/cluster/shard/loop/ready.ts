import { isError } from '../../../base/errors.ts'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { shortList } from '../../../base/lib/short-list.ts'
import type { Entry, Message, Snapshot } from '../../../core/raft/types.ts'
import type { SnapshotReceiver } from '../catch-up/snapshot-receiver.ts'
import type { JournalRecord, PeerMessage } from '../ports.ts'
import { markUnsettled } from '../reads/stale-reads.ts'
import type { Replica } from '../replica/replica.ts'
import { type HostOptions, type Loop, noSpaceRetryMs } from './host-options.ts'
import type { JournalBatch } from './journal-batch.ts'
import type { JournalWriter } from './journal-writer.ts'
import type { Replicas } from './replicas.ts'

interface Frame {
  readonly appends: PeerMessage[]
  readonly control: PeerMessage[]
}

interface ReadyOptions {
  readonly host: HostOptions
  readonly loop: Loop
  readonly journal: JournalWriter
  readonly replicas: Replicas
  readonly snapshotReceiver: SnapshotReceiver
  readonly onInstalled: (replica: Replica) => void
}

/**
 * Carries out Raft's Ready: sends messages to peers, passes entries to the journal or the state machine, and installs
 * snapshots. Acknowledgments and votes are attached to the batch that makes them true, and are sent only once it is
 * durable (Raft §5.2, §5.3: persist before responding).
 */
export class ReadyHandler {
  private readonly options: ReadyOptions
  /** Outgoing frames by node. Replaced after each send, since a cleared Map retains its messages (lib/churn-map.ts). */
  private frames = new Map<string, Frame>()
  /** Responses to idle heartbeats, by node. They wait for another frame, which halves the frames of an idle node. */
  private readonly postponed = new Map<string, PeerMessage[]>()

  constructor(options: ReadyOptions) {
    this.options = options
  }

  take(replica: Replica): void {
    while (replica.halted === null && replica.raft.hasReady()) {
      const ready = replica.raft.ready()
      // The replica halts if an entry to apply is corrupt.
      if (replica.halted !== null) return
      for (const { context, index } of ready.readStates)
        replica.reads.confirm(Number(toLatin1(context)), index)
      for (const message of ready.messages) this.dispatch(replica, message)
    }
  }

  private dispatch(replica: Replica, message: Message): void {
    const isForStorage = message.kind === 'MsgStorageAppend' || message.kind === 'MsgStorageApply'
    if (isForStorage && replica.isInstalling) {
      // Queue the message behind the install. Until then, the replica sends only responses that need no write.
      replica.heldForInstall.push(message)
      return
    }
    if (message.kind === 'MsgStorageAppend') this.append(replica, message)
    else if (message.kind === 'MsgStorageApply') {
      replica.applyQueue.push(message.entries, message.responses)
      this.options.loop.dirty.add(replica)
    } else this.send(replica, message)
  }

  private append(replica: Replica, message: Message): void {
    const { journal, replicas } = this.options
    if (replicas.get(replica.id) !== replica) return
    // Term, vote and commit are reported together. A term of 0 means that none of them changed.
    const hardState =
      message.term === 0 ? null : { term: message.term, vote: message.vote, commit: message.commit }
    const { entries, responses, snapshot } = message
    if (hardState !== null) replica.unwritten = hardState
    if (snapshot !== null) {
      const record = recordOf(replica, entries, snapshot.meta)
      this.install(replica, snapshot, () => journal.add(record, responses))
      return
    }
    const isUpdate = replica.isVoteNew(hardState) || entries.length > 0
    // A rejected vote, or an append with only a commit index, depends on no new state. If the replica has no write
    // pending, the response can be sent immediately.
    if (!isUpdate && responses.length === 0) return
    const isDurable = !isUpdate && !journal.isPending(replica.id)
    if (isDurable) for (const response of responses) this.send(replica, response)
    else journal.add(recordOf(replica, entries), responses)
  }

  /** Adds an unwritten commit index to the next journal batch, without triggering a write. */
  writeCommit(replica: Replica): void {
    if (replica.unwritten !== null) this.options.journal.add(recordOf(replica, []), [], false)
  }

  /** Makes the rows durable, then the journal reset, and then responds. Other storage work waits meanwhile. */
  private install(replica: Replica, snapshot: Snapshot, reset: () => void): void {
    const { host, loop, replicas, snapshotReceiver, onInstalled } = this.options
    replica.startInstall()
    const install = () => snapshotReceiver.install(replica, snapshot, installed)
    const installed = (error: Error | null) => {
      if (replicas.get(replica.id) !== replica) return
      if (isError(error, 'NO_SPACE')) {
        const { why } = error.facts
        if (!replicas.uninstalled.has(replica)) {
          host.log.warn('snapshot install failed for lack of space; retrying', { group: replica.group, why })
          replicas.uninstalled.set(replica, why)
        }
        host.clock.after(noSpaceRetryMs, install)
        return
      }
      replicas.uninstalled.delete(replica)
      if (isError(error, 'CORRUPT')) {
        // Raft's log already starts after the snapshot, so the replica cannot continue without the rows.
        replica.halt(error.message)
        return
      }
      if (error !== null) {
        host.onFatal(error)
        return
      }
      replica.installed()
      reset()
      for (const held of replica.heldForInstall.splice(0)) this.dispatch(replica, held)
      loop.dirty.add(replica)
      onInstalled(replica)
    }
    install()
  }

  /** Sends the responses that waited for the batch to become durable. */
  written(batch: JournalBatch): void {
    for (const { replica: id, responses } of batch.responses()) {
      const replica = this.options.replicas.get(id)
      if (replica === undefined || replica.halted !== null) continue
      for (const response of responses) this.send(replica, response)
    }
  }

  private send(replica: Replica, message: Message): void {
    if (message.to === replica.id) {
      replica.step(message)
      const isAck =
        message.kind === 'MsgAppResp' ||
        (message.kind === 'MsgStorageAppendResp' && message.snapshot === null)
      if (isAck) this.options.loop.acknowledged(replica)
      else this.options.loop.dirty.add(replica)
      return
    }
    const node = replica.nodeOf(message.to)
    if (node === null) return
    if (message.kind === 'MsgHeartbeat' && !replica.isSettledLeader) markUnsettled(message)
    const sent = { group: replica.group, message }
    if (message.kind === 'MsgHeartbeatResp' && message.index > 0 && this.postpone(node, sent)) return
    const frame = this.frameTo(node)
    const trafficClass =
      message.kind === 'MsgApp' || message.kind === 'MsgSnap' ? frame.appends : frame.control
    trafficClass.push(sent)
  }

  /** Returns false if too many responses wait. A replica gets up to two heartbeats per interval, and more after a stall. */
  private postpone(node: string, response: PeerMessage): boolean {
    const responses = this.postponed.get(node)
    if (responses === undefined) this.postponed.set(node, [response])
    else if (responses.length < 2 * this.options.replicas.size) responses.push(response)
    else return false
    return true
  }

  private frameTo(node: string): Frame {
    let frame = this.frames.get(node)
    if (frame === undefined) {
      frame = { appends: shortList(), control: shortList() }
      this.frames.set(node, frame)
    }
    return frame
  }

  /** A replica that halts sends nothing more, not even what it has produced earlier in the turn. */
  dropMessagesOf({ id }: Replica): void {
    const isOfOther = ({ message }: PeerMessage) => message.from !== id
    for (const [node, { appends, control }] of this.frames)
      this.frames.set(node, { appends: appends.filter(isOfOther), control: control.filter(isOfOther) })
  }

  /** `isHeartbeat` is true once per heartbeat interval, in the turn in which the node's leaders send theirs. */
  sendFrames(isHeartbeat: boolean): void {
    for (const [node, responses] of this.postponed) {
      if (!isHeartbeat && !this.frames.has(node)) continue
      this.postponed.delete(node)
      const { control } = this.frameTo(node)
      for (const response of responses)
        if (this.options.replicas.get(response.message.from)?.halted === null) control.push(response)
    }
    if (this.frames.size === 0) return
    const { outbox } = this.options.host
    for (const [node, { appends, control }] of this.frames) {
      if (control.length > 0) outbox.send(node, 'control', control)
      if (appends.length > 0) outbox.send(node, 'appends', appends)
    }
    this.frames = new Map()
  }
}

/**
 * Every record carries the latest hard state, so no entry reaches the disk without the commit index that accompanied or
 * preceded it. A stored configuration change thus always comes with proof that the previous one is committed.
 */
function recordOf(
  replica: Replica,
  entries: readonly Entry[],
  reset?: JournalRecord['reset'],
): JournalRecord {
  const hardState = replica.unwritten
  replica.unwritten = null
  return { replica: replica.id, hardState, entries, configuration: undefined, reset }
}
