/** Calls, which a node runs or forwards, and the interfaces between nodes. service.ts has the interface for clients. */

import type { Sharding } from '../../base/api/slot.ts'
import { type Bytes, fromUtf8 } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { extended } from '../../base/lib/extended.ts'
import type { Command, CommandTable, Reply } from '../../core/commands/command.ts'
import type { ScriptFlush, ScriptReads } from '../../core/commands/scripts/calls.ts'
import type { KeyFilter } from '../../core/commands/server/filtered-scan.ts'
import type { ResolvedCall } from '../../core/commands/shared/resolved-call.ts'
import type { MemberRecord } from '../../core/gossip/member.ts'
import type { Outbox, PeerMessage, RoundFrame } from '../shard/ports.ts'
import type { Replica } from '../shard/replica/replica.ts'
import type { CallChain } from './routing/call-chain.ts'
import type { CallOrder, KeptTicket } from './routing/call-order.ts'
import type { Paused } from './routing/pause.ts'
import type { ScriptAccess } from './scripts/ports.ts'
import type { Trace } from './slow-log/trace.ts'

/** Implemented by total-order/total-order.ts. */
export interface CallQueue {
  add(host: OrderHost, call: Call, receiver: CallReceiver): void
}

/** What a total order needs from its node. A call that it submits keeps only the order of its shard. */
export interface OrderHost extends CallTarget {
  readonly commands: CommandTable
  readonly clock: Clock
  sharding(): Sharding
  /** This pause is on while the shard count may change (routing/call-gate.ts). */
  readonly pause: Pick<Paused, 'isOn' | 'wait'>
  /** Adds a call that has ended in a batch to the node's statistics. */
  count(command: Command, call: Call, outcome: CallResult | Error, tookMs: number): void
  /** How long a write waits for the disk and the network if there is no queue. */
  commitMs(): number
  /** Whether this node is committing transactions across shards, or gathering them for a commit. */
  hasTransactions(): boolean
  /** Whether a transaction of this node has recently had to lock its keys first, because it kept losing to others. */
  isContended(): boolean
  isUnreachable(shard: number): boolean
  /** This node's replica if its rows can be read, however stale they are. */
  replicaOf(shard: number): Pick<Replica, 'revision' | 'logClockMs' | 'hasChanged'> | null
  /** Whether the script certainly uses no shard but that of its keys. */
  staysInShard(command: Command, args: readonly Bytes[]): boolean
  /** False if the script certainly publishes no message. */
  mayPublish(command: Command, args: readonly Bytes[]): boolean
}

export interface BatchForm {
  /** Its pieces are stepwise (commands/server/stepwise.ts). */
  readonly isStepwise: boolean
  /** The step of each statement, unless each is a step of its own. */
  readonly steps?: readonly number[] | undefined
  /** Whether the batch can be committed together with another without hiding a change from a watch. */
  readonly mayBeMerged: boolean
}

/** What the transaction of a batch has found out, so that a failure or a wait affects only the calls concerned. */
export interface BatchReport extends BatchForm {
  /** The shards that had no leader, did not respond in time, had a key locked, or found their piece too large. */
  readonly unavailable: Set<number>
  readonly late: Set<number>
  readonly locked: Set<number>
  readonly oversized: Set<number>
  /** After the commit, a later write can still overtake the batch in these shards until `placed` resolves (transactions/finisher.ts). */
  readonly placing: { readonly shards: readonly number[]; readonly placed: Promise<unknown> }[]
  /** Whether the batch may have been applied. Null until the transaction has reached the scheduler, which commits it. */
  mayBeApplied: boolean | null
}

export function newBatchReport({ isStepwise, steps, mayBeMerged }: BatchForm): BatchReport {
  return {
    isStepwise,
    steps,
    mayBeMerged,
    unavailable: new Set(),
    late: new Set(),
    locked: new Set(),
    oversized: new Set(),
    placing: [],
    mayBeApplied: null,
  }
}

export interface Call {
  /** The name as the client wrote it. Names are case-insensitive. */
  readonly command: string
  /** All arguments. If the command has keys, args[0] is the first. */
  readonly args: readonly Bytes[]
  /** The database of the keys (api/databases.ts). Absent: 0. */
  readonly database?: number | undefined
  readonly session: Session | null
  /** The session belongs to this node, and the client cannot send the call again under it. */
  readonly isSessionOwn?: true | undefined
  /** The client keeps calling this node when a leader moves, as those of Sentinel do. Balancing by load must know that. */
  readonly isStationary?: boolean
  /** CLIENT NO-TOUCH: reading a key does not protect it from eviction. */
  readonly isNoTouch?: boolean
  readonly read: 'linearizable' | 'stale'
  /** If false, a node that is not the leader returns NOT_LEADER instead of forwarding. */
  readonly forward: boolean
  /** The number of times this call has been forwarded. */
  readonly hops: number
  /** This node built the call from validated input, so the command's `check` can be skipped. */
  readonly isChecked?: true
  /** This node has already parsed the call, and the router uses this instead of `args`. */
  readonly parsed?: ResolvedCall | undefined
  /** The target shard of a forwarded call or of one part of a multi-shard call. Null in calls from clients. */
  readonly shard: number | null
  /** In a forwarded call, the shard epoch under which `shard` was computed. Absent: 0. */
  readonly shardEpoch?: number | undefined
  /** Limits a keyless read to these shards, as if the others were empty. */
  readonly shards?: ReadonlySet<number> | undefined
  /** Calls that share this object keep their order. Absent if order does not matter. */
  readonly order?: CallOrder | undefined
  /** With `order`: the call does not start once this chain is broken. */
  readonly chain?: CallChain | undefined
  /** With `order`, which holds only within each shard: the calls that share this queue also keep their order across shards. */
  readonly totalOrder?: CallQueue | undefined
  /** The call is the transaction of a batch of such calls (total-order/batch.ts). */
  readonly batch?: BatchReport
  /** With `order`: the client starts no other call until this one has ended, so it may pause before it takes its position. */
  readonly isAlone?: boolean
  /** With `order`: the call is one attempt of several, which share a position in their shard. */
  readonly kept?: KeptTicket
  /** How long the caller waits, capped by the node's `message_timeout`. */
  readonly timeoutMs: number
  /** A transaction across shards gets this much more time in total. Each of its steps still has at most `message_timeout`. */
  readonly extraMs?: number
  /** The time left until the caller's own deadline, if it has one. Unlike `timeoutMs`, a busy shard does not extend it. */
  readonly callerTimeoutMs?: number | undefined
  /** On an attempt of a script, what is left of `callerTimeoutMs`. The attempt is dropped if it still waits in a queue after that time. */
  readonly startWithinMs?: number | undefined
  readonly signal?: AbortSignal | undefined
  /** Called when a blocking pop or read has found nothing and starts to wait. */
  readonly onWait?: (() => void) | undefined
  /** The access rules for the commands that a script calls. Absent if the caller may do everything. */
  readonly access?: ScriptAccess | undefined
  /** For SCAN, the keys that the caller may know of. Absent if it may read all. */
  readonly keyFilter?: KeyFilter
  /** Absent: the call is not for the slow log. A node sets it when it receives a forwarded call. */
  trace?: Trace | undefined
  /** Called for each of the call's scripts that has flushed a database, even if the script has then failed. */
  onFlush?: (call: Call, flush: ScriptFlush) => void
  /** Gets the undeclared keys that each of the call's scripts has read, before the reply. */
  readonly onRead?: ((keys: ScriptReads) => void) | undefined
}

/** A protocol may define `signal` as a getter, which spreading alone does not copy. */
export function changedCall(call: Call, changes: Partial<Call>): Call {
  const { signal } = call
  // The parsed form would take precedence over the new arguments.
  if (call.parsed !== undefined && changes.args !== undefined && !('parsed' in changes))
    return changedCall(call, { parsed: undefined, ...changes })
  return extended(call, signal === undefined ? changes : { signal, ...changes })
}

export interface Session {
  /** 16 bytes; the first six are the creation time in ms, big-endian. */
  readonly id: Bytes
  readonly sequence: number
  readonly ackedBelow: number
}

/** Builds an internal call with default options. */
export function plainCall(
  command: string,
  args: readonly Bytes[],
  timeoutMs: number,
  session: Session | null = null,
  trace?: Trace,
): Call {
  return {
    command,
    args,
    session,
    read: 'linearizable',
    forward: true,
    hops: 0,
    shard: null,
    timeoutMs,
    trace,
  }
}

export interface CallResult {
  readonly reply: Reply
  /** The revision, in the key's shard, that a write created or a read observed. 0 if no shard was involved, or several. */
  readonly revision: number
  /** For a stale read, an upper bound on the age of the state. */
  readonly lagMs: number
  /**
   * If a command that `destroys` was applied: the lowest log time of its entries, or 0 if that is unknown because an earlier
   * attempt may have been applied. No such command can be part of a transaction across shards (`maySpanShards`).
   */
  readonly stampMs?: number | undefined
}

/** A heartbeat request or response. The sender's own record comes first. */
export interface Heartbeat {
  readonly clusterId: string
  readonly view: readonly MemberRecord[]
  /** The sender's wall clock in ms since 1970, or 0 from a third-party client. */
  readonly wallMs: number
  /**
   * The sender's estimate of the cluster time (control/cluster-clock.ts) in ms since 1970, or 0 if it is unknown or the
   * sender's release does not report it.
   */
  readonly clusterMs: number
}

/** Takes the outcome of a call, exactly once and never before `submit` has returned. It must not throw. */
export interface CallReceiver {
  receive(outcome: CallResult | Error): void
}

/** A node, its router, or a view of the node for one caller. */
export interface CallTarget {
  /** Starts a call. Throws if the call is rejected before it starts, and the receiver then gets no outcome. */
  submit(call: Call, receiver: CallReceiver): void
}

/** Submits a call for a caller that wants a promise. */
export function execute(target: CallTarget, call: Call): Promise<CallResult> {
  return new Promise((resolve, reject) =>
    target.submit(call, {
      receive: outcome => (outcome instanceof Error ? reject(outcome) : resolve(outcome)),
    }),
  )
}

/** What a part of the node needs to run commands of its own. */
export interface OwnCalls {
  readonly router: CallTarget
  readonly timeoutMsMax: number
}

/** Runs a command for the node itself. Numbers and strings become arguments in UTF-8. */
export function runCommand(
  { router, timeoutMsMax }: OwnCalls,
  command: string,
  words: readonly (Bytes | number | string)[],
  changes?: Partial<Call>,
): Promise<CallResult> {
  const args = words.map(each => (typeof each === 'object' ? each : fromUtf8(String(each))))
  return execute(router, Object.assign(plainCall(command, args, timeoutMsMax), changes))
}

export const countIn = ({ reply }: CallResult) => (reply.kind === 'count' ? Number(reply.count) : 0)

/** Passes the outcome of a call that runs as a promise to its receiver. */
export function passOutcome(running: Promise<CallResult>, receiver: CallReceiver): void {
  const receive = (outcome: CallResult | Error) => receiver.receive(outcome)
  running.then(receive, receive)
}

export interface Transfer {
  readonly shard: number
  readonly snapshot: string
  readonly part: string
  readonly position: number
  readonly length: number
}

/** The caller's identity, checked at the start of every stream and on every request. */
export interface Identity {
  /** Empty for a node that is still joining, which may only request to join. */
  readonly clusterId: string
  readonly nodeId: string
  readonly storeId: string
}

/** The interface that the server side of `peer/` calls. */
export interface PeerService {
  /** Throws WRONG_CLUSTER, STORE_MISMATCH or NOT_MEMBER when `from` may not send Raft messages. */
  admit(from: Identity): void
  receive(from: string, messages: readonly PeerMessage[]): void
  receiveRound(from: string, frame: RoundFrame): void
  /** Handles a request from another node. `body` and the response are JSON. Throws a RoundhouseError to reject it. */
  handleRequest(from: Identity, method: string, body: string): Promise<string>
}

/** A connection to a member's address has reached another node. */
export interface WrongNode {
  readonly node: string
  readonly address: string
  /** The ID of that node, or a description if it belongs to no cluster or another one. */
  readonly reached: string
}

/** One attempt to run a call at another node. The transport keeps no other record of it. */
export interface OutgoingCall extends CallReceiver {
  /** Its `hops` is already incremented. */
  readonly call: Call
  /** Once the call has been sent, its response is awaited for this long beyond its timeout. */
  readonly graceMs: number
  /** The end of that timeout on the node's monotonic clock. The transport sets it. */
  deadline: number
}

/** Forwards a call for a caller that wants a promise. */
export function executeAt(
  peers: Pick<Peers, 'submit'>,
  address: string,
  call: Call,
  graceMs = 0,
): Promise<CallResult> {
  return execute(
    { submit: (_, { receive }) => peers.submit(address, { call, graceMs, deadline: 0, receive }) },
    call,
  )
}

/** The client side of `peer/`. Addresses are host:port. Raft messages are addressed by node ID, through `addressOf`. */
export interface Peers extends Outbox {
  /** The node sets it, and `callPeer` adds its epoch to the requests that name a shard. */
  sharding?: () => Sharding
  /** Rejects with UNREACHABLE (not delivered), DEADLINE (outcome unknown), or the callee's error as a RemoteError. */
  request(address: string, method: string, body: string, timeoutMs: number): Promise<string>
  /** Sends a heartbeat that only `node` accepts. Without `node`, any member of this cluster accepts it. */
  heartbeat(address: string, heartbeat: Heartbeat, timeoutMs: number, node?: string): Promise<Heartbeat>
  /** Forwards a call. UNREACHABLE means that it was definitely not executed. The outcome may arrive before this returns. */
  submit(address: string, outgoing: OutgoingCall): void
  fetchChunk(address: string, transfer: Transfer, timeoutMs: number): Promise<Bytes>
  /** Called when a reconnect to a node is refused, which proves that its process is down and leads no shard. */
  onRefused(listener: (node: string) => void): void
  /** Called for every connection that is closed because it has reached the wrong node. */
  onWrongNode?(listener: (wrong: WrongNode) => void): void
  /** Ends the backoff of the connections to a node that is known to be running again. */
  redial?(node: string): void
  close(): Promise<void>
}
