/**
 * A connection of any protocol: who is at its other end, and how much memory it may make this node hold.
 *
 * This file does the accounting: each call is charged a fixed cost, its request bytes as they arrive, and its response until that has been
 * sent. Four other files keep the total low. They cannot share a queue, because each learns the size at a different time and reacts
 * differently:
 *
 *     file                            the size is               while memory is short
 *     request-budget.ts               known as it arrives       the request waits in the socket
 *     read-budget.ts                  chosen by the node        a consumer's read shrinks
 *     node/routing/reply-budget.ts    known after the read      the reply is dropped, and the read runs again later
 *     slow-readers.ts                 already spent             a connection that takes nothing is closed
 *
 * The accounting has two rules of its own:
 *
 * - Unread responses cause back-pressure. A running call is expected to return as much as the largest recent response,
 *   and a call waits until there is space for that. A client that does not read delays only its own calls, until they
 *   fail with OVERLOADED. A call that waits behind running ones does not time out.
 * - Estimates can be wrong, and a client may keep sending without reading. A connection that exceeds its hard limit is closed. If all
 *   connections together exceed the node's hard limit, those that do not read are closed first, and then the largest. Their calls have an
 *   unknown outcome, as after any broken connection.
 *
 * Another node's connection carries the calls of all its clients, and one client must neither delay the others nor get the connection
 * closed. These calls start at once, and do not count toward the hard limits unless the other node stops reading responses. At the node's
 * hard limit, single replies are dropped instead (`mayRespond`).
 *
 * On a streaming call, the handler takes over the accounting of each complete request (`handOver`). An incomplete one
 * stays charged here, even if the caller claims to be a node.
 */

import type { Socket } from 'node:net'
import { hasCode, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import type { RejectionReporter } from '../../base/net/rejections.ts'
import type { Pauses } from '../../cluster/node/pauses.ts'
import type { Paused } from '../../cluster/node/routing/pause.ts'
import { type ReplyBudget, replyLimits } from '../../cluster/node/routing/reply-budget.ts'
import type { Credentials } from '../auth/credentials.ts'
import type { Need, Principal } from '../auth/principal.ts'
import type { AddressChooser, AddressKind } from './advertised.ts'
import { CallCosts } from './call-costs.ts'
import { type AcceptedSocket, ConnectionTable } from './connection-table.ts'
import { FairShares, type Flow, type NodeLoad } from './fair-shares.ts'
import { Lanes, Ticket } from './lanes.ts'
import type { ConnectionLimits } from './options.ts'
import { Pace } from './pace.ts'
import { type PacedRead, ReadBudget, ReservedReads } from './read-budget.ts'
import { budgetLimits, RequestBudget, RequestSource, Share } from './request-budget.ts'
import { type FlowControl, SlowReaders } from './slow-readers.ts'

/** The approximate fixed cost of an open call: its stream, headers and timers. */
export const callBytes = 8 * 1024
/** The expected size of a response until the connection has seen real ones. */
export const firstResponseBytes = 256 * 1024

/** A connection that holds less is not crowded, whatever the others hold. */
const crowdedBytesMin = 64 * 1024
/** The size of one TLS record. */
const tlsPieceBytesMin = 16 * 1024
const throttledRetryMs = 10
const recheckMsMin = 100

/** A call that waits until there is space for its response. */
interface Waiting {
  readonly start: () => void
  cancelTimer: () => void
}

/** One connection, with its credentials and the memory that its calls hold. */
export class Connection {
  readonly socket: Socket
  /** The remote address and port. */
  readonly from: string
  /** The name that the client has given itself, if its protocol has one. */
  clientName = ''
  /** Open calls. A connection of an ordered protocol counts as one. */
  calls = 0
  /** The open calls that may never end, such as watches and blocking pops. */
  longCalls = 0
  onLongCall: (() => void) | null = null
  /** Whether a request was rejected because the caller was not authenticated. */
  wasUnauthenticated = false
  /** Total bytes charged to this connection. */
  bytes = 0
  /**
   * For the connection of another node: since when it has been over the hard limit without reading a response. `bytes` does not include
   * that node's started calls.
   */
  stalledSinceMs: number | null = null
  /** All its unsent responses. */
  unsentBytes = 0
  /** Set by a protocol that has its own flow control. */
  flowControl: FlowControl | null = null
  /** The unsent responses of unary calls. */
  unreadBytes = 0
  /** The expected total size of the responses of running calls. */
  expectedBytes = 0
  /** The expected size of the next response. */
  responseBytes = firstResponseBytes
  /** Whether it carries Raft frames. Such a connection is closed last at shutdown. */
  isPeer = false
  /** Requests that are still running although their calls were canceled or timed out. */
  lingering = 0
  /** Oldest first. The limit of open calls bounds its size. */
  readonly waiting = new Set<Waiting>()
  isServing = false
  isRetryDue = false
  isForceClosed = false
  readonly credentials: Credentials
  readonly accepted: AcceptedSocket
  readonly share = new Share(reason => this.connections.forceClose(this, reason))
  readonly reserved = new ReservedReads()
  readonly costs = new CallCosts()
  readonly pacedRead: PacedRead = (bytesWanted, signal, read) =>
    this.connections.reads.read(this, bytesWanted, signal, read)
  private readonly connections: Connections
  private chosenKind: AddressKind | null = null
  private ownLanes: Lanes | null = null

  constructor(socket: Socket, accepted: AcceptedSocket, credentials: Credentials, connections: Connections) {
    this.socket = socket
    this.accepted = accepted
    this.from = accepted.from
    this.credentials = credentials
    this.connections = connections
  }

  /** The kind of node address that this client can reach. It never changes, so that no response mixes the kinds. */
  get addressKind(): AddressKind {
    this.chosenKind ??= this.connections.addresses?.kindOf(this.socket) ?? 'client'
    return this.chosenKind
  }

  /**
   * Checks that the caller may make this request and that this connection may carry it. Throws the reason if not. During a restore, only a
   * request with `passesHold` is admitted. The check must be made here, because the node itself accepts writes, which the restore needs.
   */
  admit(principal: Principal, need: Need, description: string, passesHold = false): void {
    try {
      principal.authorize(need, description)
    } catch (error) {
      this.wasUnauthenticated ||= hasCode(error, 'UNAUTHENTICATED')
      throw error
    }
    if (need === 'node') this.accepted.isNode = true
    if (need !== 'client') return
    const error = (passesHold ? null : this.restoreHold) ?? this.capacityError() ?? this.longCallsError()
    if (error !== null) throw error
  }

  get pauses(): Connections['pauses'] {
    return this.connections.pauses
  }

  /** The hold for which the requests of clients must wait before `admit`, or null. */
  get clientHold(): Connections['clientHold'] {
    const { clientHold } = this.connections
    return clientHold?.isOn === true ? clientHold : null
  }

  /** The error for clients while a restore holds them off, or null. */
  get restoreHold(): Error | null {
    return this.connections.restoreHold()
  }

  /** Whether new requests should wait for those in flight. Other nodes slow down their own clients instead. */
  get isThrottled(): boolean {
    return this.isNodeFull || (!this.accepted.isNode && this.connections.isShortOfMemory())
  }

  /** The part of `isThrottled` that concerns the number of calls. */
  get isNodeFull(): boolean {
    return !this.accepted.isNode && this.connections.isFull()
  }

  /** Whether the connection holds so much memory that it should receive nothing without a reservation. */
  get isCrowded(): boolean {
    if (this.bytes < crowdedBytesMin || this.accepted.isNode) return false
    const { budget, bytes } = this.connections
    return this.bytes > budget.shareBytesMax || bytes > budget.bytesMax
  }

  /** How many bytes a streaming call may be ahead of its client, assuming that all calls of the connection are that far ahead. */
  get aheadBytesMax(): number {
    return this.connections.reads.sizeFor(this, this.calls)
  }

  /** Counts a pause in reading because the connection is crowded. */
  noteDelayed(): void {
    this.connections.budget.waits++
  }

  get isOverBudget(): boolean {
    return this.connections.budget.isExceeded(this.share)
  }

  /** Returns OVERLOADED if this connection is in the reserve, which clients may not use. */
  capacityError(): RoundhouseError | null {
    const { table, limits } = this.connections
    if (table.admitClient(this.accepted)) return null
    return new RoundhouseError('OVERLOADED', { what: 'client connections', max: limits.connectionsMax })
  }

  /** Long-lived calls may take half of the connection's memory while they are idle. */
  private longCallsError(): RoundhouseError | null {
    const max = Math.floor(this.connections.limits.connectionBytesMax / 2 / callBytes)
    if (this.longCalls < max) return null
    return new RoundhouseError('OVERLOADED', { what: 'long-lived calls on this connection', max })
  }

  reportDenied(method: string, reason: string): void {
    this.connections.rejections.report(method, this.from, reason)
  }

  /** Closes the connection of a subscriber that has more than `bytesMax` of unread messages. */
  dropSlowSubscriber(bytesMax: number): void {
    if (this.isForceClosed) return
    this.connections.slowSubscribers++
    this.connections.forceClose(
      this,
      `a slow subscriber was disconnected with more than ${bytesMax} bytes of unread messages`,
    )
  }

  /** Records that the connection's first request is complete, which cancels the deadline for that request. */
  spoke(): void {
    this.accepted.stopDeadline()
  }

  /** Charges bytes that belong to no call, or releases them if `bytes` is negative. */
  hold(bytes: number): void {
    this.connections.add(this, bytes)
  }

  /** Like `top`, this identifies a client by its name, or else by its host. */
  openFlow(onTurn: () => void): Flow {
    const clientOf = () => this.clientName || this.from.replace(/^::ffff:|:\d+$/g, '')
    return this.connections.shares.open(clientOf, onTurn)
  }

  get lanes(): Lanes {
    this.ownLanes ??= new Lanes(this.connections.shares, onTurn => this.openFlow(onTurn))
    return this.ownLanes
  }

  /** Opens the account of a new call. */
  startCall(): CallMemory {
    return new CallMemory(this.connections, this)
  }
}

/** The memory that one call holds. */
export class CallMemory {
  private readonly connections: Connections
  /** Null if the call is not accounted for. */
  private readonly connection: Connection | null
  private bytes = 0
  private requestBytes = 0
  private unreadBytes = 0
  private expectedBytes = 0
  private waiting: Waiting | null = null
  /** Set until the call responds, once it has asked for a share. */
  private ticket: Ticket | null = null
  /** Requests that have started and not finished. */
  private running = 0
  private isClosed = false
  /** Set for a streaming call whose requests wait while clients are held. */
  obeysHold = false
  private isForwarded = false
  private isLongLived = false
  /** The part of `bytes` that counts in the node's budget of replies. */
  private responseBytes = 0
  private ownSource: RequestSource | null = null
  /** The part of `requestBytes` that counts as running in the request budget. */
  private budgetedBytes = 0
  /** The shared messages that it holds, oldest first. */
  private shared: Bytes[] | null = null

  constructor(connections: Connections, connection: Connection | null) {
    this.connections = connections
    this.connection = connection
    if (connection !== null) connection.calls++
    this.add(callBytes)
  }

  /** Declares that the call may never end, so that no other call waits for its end. */
  markLongLived(): void {
    const { connection } = this
    if (connection === null || this.isClosed || this.isLongLived) return
    this.isLongLived = true
    connection.longCalls++
    connection.onLongCall?.()
  }

  /** Logs and counts a subscription that was ended. Its connection stays open, because it may carry other calls. */
  noteSlowSubscriber(bytesMax: number): void {
    this.connections.slowSubscribers++
    this.connection?.reportDenied(
      'subscribe',
      `a slow subscriber had more than ${bytesMax} bytes of unread messages`,
    )
  }

  get isThrottled(): boolean {
    return this.connection?.isThrottled === true
  }

  get isCrowded(): boolean {
    return this.connection?.isCrowded === true
  }

  /** Returns true if the node is waking from a pause, and then calls `resume` later. Other nodes' calls do not wait. */
  holdIfWaking(resume: () => void): boolean {
    const pauses = this.connection?.accepted.isNode === false ? this.connection.pauses : null
    if (pauses?.isWaking !== true) return false
    pauses.hold(resume)
    return true
  }

  get clientHold(): Connections['clientHold'] {
    return this.obeysHold ? (this.connection?.clientHold ?? null) : null
  }

  /** The estimates that this call's measured cost updates. */
  get costs(): CallCosts | null {
    return this.ticket?.lane.costs ?? this.connection?.costs ?? null
  }

  /** This call's part in the request budget. Most calls are small and never need one. */
  get source(): RequestSource {
    const { connection, connections } = this
    this.ownSource ??=
      connection === null || connection.accepted.isNode
        ? new RequestSource(null, new Share(() => {}))
        : new RequestSource(connections.budget, connection.share)
    return this.ownSource
  }

  /** Ends the reservation for a request that is now complete, if it had one. */
  endRequest(): void {
    this.ownSource?.endRequest()
  }

  /** Counts the bytes received so far as a running request, until `responded`. */
  budgetRequest(): void {
    this.endRequest()
    if (this.requestBytes <= budgetLimits.smallBytes) return
    this.addRunning(this.requestBytes - this.budgetedBytes)
    this.budgetedBytes = this.requestBytes
  }

  /** Counts requests that have started or, if `bytes` is negative, ended, in the request budget. */
  addRunning(bytes: number): void {
    if (!this.isClosed) this.source.addRunning(bytes)
  }

  /** Returns a limit for the requests of a streaming call. */
  newPace(limitMax: number): Pace {
    return new Pace(this.connections.clock, limitMax)
  }

  /** Null for another node, which limits its own clients. */
  openFlow(onTurn: () => void): Flow | null {
    return this.connection?.accepted.isNode === false ? this.connection.openFlow(onTurn) : null
  }

  /** Opens the account of another call on the same connection. */
  sibling(): CallMemory {
    return new CallMemory(this.connections, this.connection)
  }

  /** Charges bytes to this call, or releases them if `bytes` is negative. */
  add(bytes: number): void {
    if (this.connection === null || this.isClosed) return
    this.bytes += bytes
    if (this.isForwarded) this.connections.addForwarded(this.connection, bytes)
    else this.connections.add(this.connection, bytes)
  }

  /** Like `add`, for a response that has not been sent. */
  addResponse(bytes: number): void {
    if (this.connection === null || this.isClosed) return
    this.add(bytes)
    this.responseBytes += bytes
    this.connection.unsentBytes += bytes
    this.connections.replies?.charge(bytes)
  }

  /** Like `addResponse`, for a reply that is being encoded. The caller must release the bytes, even after `close`. */
  addEncoding(bytes: number): void {
    this.addResponse(bytes)
    this.connections.replies?.noteEncoding(bytes)
  }

  /** Whether the node has the memory for a copy of a whole shared message. TLS copies what is written to it. */
  get mayCopyShared(): boolean {
    return this.connections.bytes < this.connections.limits.allBytesMax / 8
  }

  /** Charges a message that other calls may hold too. The node counts it once. */
  holdShared(message: Bytes): void {
    if (this.connection === null || this.isClosed) return
    this.shared ??= []
    this.shared.push(message)
    this.connections.addHolder(this.connection, message, 1)
  }

  releaseShared(message: Bytes): void {
    const index = this.shared?.indexOf(message) ?? -1
    if (index < 0) return
    this.shared!.splice(index, 1)
    this.connections.addHolder(this.connection!, message, -1)
  }

  /** Charges part of a request that has arrived. */
  received(bytes: number): void {
    this.requestBytes += bytes
    this.add(bytes)
  }

  /** Releases the request bytes received so far, because the handler now accounts for them. */
  handOver(): void {
    this.add(-this.requestBytes)
    this.requestBytes = 0
  }

  /**
   * Runs `start` once there is space for the response, or `reject` if unread responses take it up for `timeoutMs`. Neither
   * runs if the caller leaves first. After `start`, the handler must call `responded`.
   */
  admit(timeoutMs: number, start: () => void, reject: (error: RoundhouseError) => void): void {
    const { connection } = this
    if (connection === null) {
      start()
      return
    }
    if (connection.accepted.isNode) {
      const { bytes } = this
      this.add(-bytes)
      this.isForwarded = true
      this.add(bytes)
      start()
      return
    }
    if (connection.pauses?.isWaking === true) {
      connection.pauses.hold(() => this.isClosed || this.admit(timeoutMs, start, reject))
      return
    }
    this.budgetRequest()
    const run = () => {
      this.waiting = null
      this.expectedBytes = connection.responseBytes
      connection.expectedBytes += this.expectedBytes
      start()
    }
    this.waiting = this.connections.admit(connection, timeoutMs, run, reject)
  }

  /** Runs `start` once the client's share allows a call of this kind, or `drop` if the caller leaves first. It must follow `admit`. */
  takeShare(kind: string, start: () => void, drop?: () => void): void {
    const { connection } = this
    if (connection === null || connection.accepted.isNode || this.ticket !== null || this.isClosed) start()
    else {
      this.ticket = new Ticket(connection.lanes.of(kind), this.requestBytes, start, drop)
      this.ticket.lane.enter(this.ticket)
    }
  }

  private leaveShare(isFinished: boolean): void {
    const { ticket } = this
    this.ticket = null
    ticket?.lane.leave(ticket, isFinished)
  }

  /** Releases the space that `admit` has reserved for the response. */
  unreserve(): void {
    const { connection } = this
    if (connection === null || this.isClosed) return
    connection.expectedBytes -= this.expectedBytes
    this.expectedBytes = 0
    this.connections.serve(connection)
  }

  /**
   * Marks a request as running. If its call is canceled, it counts against the connection until `ended`. A client
   * therefore gains no extra concurrency by canceling calls as fast as it makes them.
   */
  markRunning(): void {
    this.running++
  }

  ended(): void {
    this.running--
    if (this.isClosed && this.connection !== null) this.connection.lingering--
  }

  /**
   * Returns false if a large response to another node must be dropped: this node is at its hard limit, and the other node is behind in
   * reading.
   */
  mayRespond(bytes: number): boolean {
    if (!this.isForwarded || bytes < replyLimits.largeBytes) return true
    const { limits, allBytes } = this.connections
    return this.connection!.unreadBytes <= limits.unreadBytesMax || allBytes + bytes <= limits.allBytesMax
  }

  /** Charges the response or error that is being sent. */
  responded(bytes: number): void {
    const { connection } = this
    if (connection === null || this.isClosed) return
    this.ownSource?.close()
    this.leaveShare(true)
    this.unreadBytes += bytes
    connection.unreadBytes += bytes
    if (this.expectedBytes > 0) {
      // The estimate is in whole bytes, so that `expectedBytes` returns to exactly 0. It is at least 1, so that `expectedBytes` is positive
      // while any call runs.
      connection.responseBytes = Math.max(1, bytes, connection.responseBytes >>> 1)
      connection.expectedBytes -= this.expectedBytes
      this.expectedBytes = 0
    }
    this.addResponse(bytes)
    this.connections.serve(connection)
  }

  /** Releases everything, because the response has been sent or the caller is gone. */
  close(): void {
    const { connection } = this
    if (connection === null || this.isClosed) return
    for (const message of this.shared?.splice(0) ?? []) this.connections.addHolder(connection, message, -1)
    this.addResponse(-this.responseBytes)
    this.add(-this.bytes)
    this.ownSource?.close()
    this.leaveShare(false)
    this.isClosed = true
    connection.calls--
    if (this.isLongLived) connection.longCalls--
    connection.lingering += this.running
    connection.unreadBytes -= this.unreadBytes
    connection.expectedBytes -= this.expectedBytes
    if (this.waiting !== null) {
      connection.waiting.delete(this.waiting)
      this.waiting.cancelTimer()
    }
    this.connections.serve(connection)
  }
}

/** All connections of a node, and the memory that they hold together. */
export class Connections {
  readonly clock: Clock
  readonly limits: ConnectionLimits
  readonly rejections: RejectionReporter
  readonly table: ConnectionTable
  readonly budget: RequestBudget
  readonly shares: FairShares
  readonly reads: ReadBudget = new ReadBudget(this)
  readonly isShortOfMemory: () => boolean
  readonly isFull: () => boolean
  readonly restoreHold: () => Error | null
  /** Without it, every client gets client addresses. */
  readonly addresses: AddressChooser | null
  slowSubscribers = 0
  readonly replies: Pick<ReplyBudget, 'charge' | 'noteEncoding' | 'setReaders'> | null
  readonly pauses: Pick<Pauses, 'isWaking' | 'hold' | 'extend'> | null
  readonly clientHold: Paused | null
  /** Total bytes charged to all connections. */
  bytes = 0
  private forwardedBytes = 0
  /** The connections that a protocol serves, each with the function that closes it. */
  private readonly open = new Map<Connection, () => void>()
  /** The number of holders of each shared message. */
  private readonly holders = new Map<Bytes, number>()
  private readonly readers: SlowReaders<Connection>
  /** The connections that `forceClose` is closing. */
  private readonly closing = new Set<Connection>()
  private forcedCloses = 0
  private waits = 0

  constructor(
    limits: ConnectionLimits,
    clock: Clock,
    rejections: RejectionReporter,
    isShortOfMemory: () => boolean = () => false,
    addresses: AddressChooser | null = null,
    isFull: () => boolean = () => false,
    restoreHold: () => Error | null = () => null,
    nodeCount: () => number = () => 1,
    replies: Connections['replies'] = null,
    pauses: Connections['pauses'] = null,
    load?: NodeLoad,
    clientHold: Connections['clientHold'] = null,
  ) {
    this.clientHold = clientHold
    this.shares = new FairShares(clock, load)
    this.pauses = pauses
    this.replies = replies
    this.budget = new RequestBudget(limits, clock, nodeCount)
    this.isFull = isFull
    this.restoreHold = restoreHold
    this.addresses = addresses
    this.isShortOfMemory = isShortOfMemory
    this.limits = limits
    this.clock = clock
    this.rejections = rejections
    this.table = new ConnectionTable(limits, clock, rejections)
    this.readers = new SlowReaders(
      () => this.open.keys(),
      limits.unreadMsMax,
      (connection, reason) => this.forceClose(connection, reason),
    )
    replies?.setReaders(this.readers)
  }

  /** Like `bytes`, with the calls of other nodes. */
  get allBytes(): number {
    return this.bytes + this.forwardedBytes
  }

  /** `connections`, `connections_max` and `calls_bytes` are current values. The others count from the start. */
  stats(): Readonly<Record<string, number>> {
    return {
      connections: this.table.size,
      connections_max: this.limits.connectionsMax,
      connections_refused: this.table.rejected,
      connections_too_slow: this.table.tooSlow,
      connections_overflowed: this.forcedCloses,
      slow_subscribers: this.slowSubscribers,
      calls_waited: this.waits + this.reads.waits,
      requests_delayed: this.budget.waits,
      share_wait_ms: Math.round(this.shares.waitedMs),
      calls_bytes: this.allBytes,
    }
  }

  /** How much a connection may encrypt at once. Each piece takes a turn of the event loop, so a few connections get large ones. */
  get tlsPieceBytes(): number {
    return Math.max(tlsPieceBytesMin, Math.floor(this.limits.allBytesMax / 4 / (this.table.size + 1)))
  }

  /** A protocol now serves the connection. `forceClose` closes it. */
  opened(connection: Connection, forceClose: () => void): void {
    this.open.set(connection, forceClose)
    this.pauses?.extend()
  }

  closed(connection: Connection): void {
    this.open.delete(connection)
    this.closing.delete(connection)
  }

  add(connection: Connection, bytes: number): void {
    connection.bytes += bytes
    this.bytes += bytes
    if (bytes < 0) this.reads.noteFreed()
    if (bytes <= 0) return
    const { connectionBytesMax, allBytesMax } = this.limits
    if (connection.bytes > connectionBytesMax)
      this.forceClose(connection, `its calls hold more than ${connectionBytesMax} bytes`)
    else if (this.bytes > allBytesMax) this.shed()
  }

  /**
   * Closes as many connections as it takes to return to the limit. One may not be enough, because a single turn can add the replies of many
   * writes.
   */
  private shed(): void {
    const { allBytesMax } = this.limits
    let { bytes } = this
    for (const each of this.closing) bytes -= each.bytes
    while (bytes > allBytesMax) {
      const worst = this.worst()
      if (worst === null) return
      bytes -= worst.bytes
      const why = this.readers.stalledMsOf(worst) > 0 ? 'it does not read' : 'it holds the most'
      this.forceClose(worst, `connections hold more than ${allBytesMax} bytes, and ${why}`)
    }
  }

  /** A shared message counts for each of its connections, and once in the total. */
  addHolder(connection: Connection, message: Bytes, change: 1 | -1): void {
    const before = this.holders.get(message) ?? 0
    const after = before + change
    if (after === 0) this.holders.delete(message)
    else this.holders.set(message, after)
    if (before > 0 && after > 0) this.bytes -= change * message.length
    this.add(connection, change * message.length)
  }

  addForwarded(connection: Connection, bytes: number): void {
    this.forwardedBytes += bytes
    const { connectionBytesMax, stalledMsMax } = this.limits
    if (connection.unreadBytes <= connectionBytesMax) connection.stalledSinceMs = null
    else if (bytes < 0 || connection.stalledSinceMs === null) connection.stalledSinceMs = this.clock.now()
    else if (this.clock.now() - connection.stalledSinceMs >= stalledMsMax)
      this.forceClose(connection, `it is a node that has taken no response for ${stalledMsMax} ms`)
  }

  /** Returns null if the call started at once. */
  admit(
    connection: Connection,
    timeoutMs: number,
    start: () => void,
    reject: (error: RoundhouseError) => void,
  ): Waiting | null {
    if (connection.waiting.size === 0 && this.hasCapacity(connection)) {
      start()
      return null
    }
    this.waits++
    const max = this.limits.unreadBytesMax
    const expire = () => {
      const { expectedBytes, unreadBytes, responseBytes } = connection
      // Running calls end by themselves, so a call that only waits behind them does not time out.
      if (expectedBytes > 0 || unreadBytes === 0 || unreadBytes + responseBytes <= max) {
        waiting.cancelTimer = this.clock.after(Math.max(timeoutMs, recheckMsMin), expire)
        return
      }
      connection.waiting.delete(waiting)
      const what = 'bytes of unread responses on this connection'
      reject(new RoundhouseError('OVERLOADED', { what, max }))
    }
    const waiting: Waiting = { start, cancelTimer: this.clock.after(timeoutMs, expire) }
    connection.waiting.add(waiting)
    this.retryLater(connection)
    return waiting
  }

  /**
   * Starts the waiting calls that now fit. It waits one turn, so that calls that are canceled together are all gone
   * first.
   */
  serve(connection: Connection): void {
    if (connection.waiting.size === 0 || connection.isServing) return
    connection.isServing = true
    setImmediate(() => {
      connection.isServing = false
      this.startWaiting(connection, false)
    })
  }

  /** A throttled call must not wait forever behind a call that is slow for another reason, so one waiting call is started periodically. */
  private retryLater(connection: Connection): void {
    if (connection.isRetryDue || !connection.isThrottled) return
    connection.isRetryDue = true
    this.clock.after(throttledRetryMs, () => {
      connection.isRetryDue = false
      this.startWaiting(connection, true)
    })
  }

  private startWaiting(connection: Connection, mayStartOne: boolean): void {
    let ignoresThrottle = mayStartOne
    for (const waiting of connection.waiting) {
      if (!this.hasCapacity(connection, ignoresThrottle)) {
        this.retryLater(connection)
        return
      }
      ignoresThrottle = false
      connection.waiting.delete(waiting)
      waiting.cancelTimer()
      waiting.start()
    }
  }

  private hasCapacity(connection: Connection, ignoresThrottle = false): boolean {
    const { unreadBytes, expectedBytes, responseBytes } = connection
    const held = unreadBytes + expectedBytes
    // One call may always run, however large the last response was.
    if (held === 0) return true
    return held + responseBytes <= this.limits.unreadBytesMax && (ignoresThrottle || !connection.isThrottled)
  }

  /** The connection that has not read for the longest time, or else the largest. */
  private worst(): Connection | null {
    const { readers } = this
    let worst: Connection | null = null
    for (const each of this.open.keys()) {
      // The calls of another node are not counted in `bytes`, so closing its connection would not lower that total.
      if (each.isForceClosed || each.bytes < each.unsentBytes) continue
      if (
        worst === null ||
        (readers.stalledMsOf(each) - readers.stalledMsOf(worst) || each.bytes - worst.bytes) > 0
      )
        worst = each
    }
    return worst
  }

  forceClose(connection: Connection, reason: string): void {
    if (connection.isForceClosed) return
    connection.isForceClosed = true
    if (this.open.has(connection)) this.closing.add(connection)
    this.forcedCloses++
    this.rejections.report('connection', connection.from, reason)
    // Deferred, because this can be called from inside one of the connection's handlers.
    setImmediate(() => {
      this.open.get(connection)?.()
      // Destroys the TCP socket. A TLS socket would wait for its stuck write.
      connection.accepted.socket.destroy()
    })
  }
}
