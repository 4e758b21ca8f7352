/**
 * A connection of any protocol: who is at its other end, and how many bytes it may make this node hold.
 *
 * Each call is counted from its first to its last moment: what it costs by being open, the bytes of its request as they
 * come, and its answer until the caller's side has taken it. Counting is all that happens while a connection keeps within
 * its limits. Beyond them:
 *
 * - Answers that are not read push back: as in ordered-window.ts, a running call weighs what the largest answer before it
 *   did, which fades as smaller ones come, and a call without room waits for its turn. A client that reads is served a
 *   little later; one that does not makes its own calls wait, until they are OVERLOADED.
 * - The size of an answer is known only when it exists, and that of requests is up to the client: a connection that holds far
 *   more than that is cut, as is the one that holds most when all together hold too much. Its calls are then of unknown
 *   outcome, as with any connection that breaks.
 *
 * Of a stream that takes one request after another, complete requests are counted by their receiver (`handOver`): of frames
 * of peers too, whose receiver takes them at once. So a stream that is never finished counts, even one that says that it is a
 * node's.
 */
import type { Socket } from 'node:net'
import type { Credentials } from '../../auth/authenticator.ts'
import type { Need, Principal } from '../../auth/principal.ts'
import { RoundhouseError } from '../../errors.ts'
import type { Clock } from '../../lib/clock.ts'
import type { Refusals } from '../../net/refusals.ts'
import { type AcceptedSocket, ConnectionTable } from './connection-table.ts'
import type { ConnectionLimits } from './options.ts'

/** What an open call takes by itself, about: stream, headers, timers. */
export const callBytes = 8 * 1024
/** Of the first answers of a connection. */
export const firstAnswerBytes = 256 * 1024

/** A call waits here for room. */
interface Waiting {
  readonly begin: () => void
  readonly cancelTimer: () => void
}

/** One connection: who is at its other end, and what all of its calls hold. */
export class Connection {
  readonly socket: Socket
  /** Address and port of the other side. */
  readonly from: string
  /** What its calls hold now: requests, answers, themselves. */
  bytes = 0
  /** Of these, answers of unary calls. */
  unreadBytes = 0
  /** What answers of running calls may bring. */
  expectedBytes = 0
  /** What the next answer is taken to be. */
  answerBytes = firstAnswerBytes
  /** It carries Raft's frames: when the node stops it ends last. */
  isPeer = false
  /** Requests at work of calls that are over: taken back, or timed out. */
  lingering = 0
  /** Oldest first; no more than calls may be open. */
  readonly waiting = new Set<Waiting>()
  isServing = false
  isCut = false
  readonly credentials: Credentials
  readonly accepted: AcceptedSocket
  private readonly connections: Connections

  constructor(socket: Socket, accepted: AcceptedSocket, credentials: Credentials, connections: Connections) {
    this.socket = socket
    this.accepted = accepted
    this.from = accepted.from
    this.credentials = credentials
    this.connections = connections
  }

  /** Checks that the caller may make this request and that this connection may carry it. Throws the reason if not. */
  admit(principal: Principal, need: Need, what: string): void {
    principal.authorize(need, what)
    if (need === 'node') this.accepted.isNode = true
    const error = need === 'client' ? this.capacityError() : null
    if (error !== null) throw error
  }

  /** Returns OVERLOADED if this connection is in the reserve, which clients may not use. */
  capacityError(): RoundhouseError | null {
    const { table, limits } = this.connections
    if (table.admitClient(this.accepted)) return null
    return new RoundhouseError('OVERLOADED', { what: 'client connections', max: limits.connectionsMax })
  }

  reportDenied(method: string, why: string): void {
    this.connections.refusals.report(method, this.from, why)
  }

  /** Closes the connection of a subscriber that has more than `bytesMax` of unread messages. */
  dropSlowSubscriber(bytesMax: number): void {
    if (this.isCut) return
    this.connections.slowSubscribers++
    this.connections.cut(
      this,
      `a slow subscriber was disconnected with more than ${bytesMax} bytes of unread messages`,
    )
  }

  /** Its first request is complete, which ends the deadline for it. */
  spoke(): void {
    this.accepted.stopDeadline()
  }

  /** So many bytes more are held that belong to no call; fewer, where it is negative. */
  hold(bytes: number): void {
    this.connections.add(this, bytes)
  }

  /** A call has begun: what it holds is counted until it is closed. */
  begin(): CallMemory {
    return new CallMemory(this.connections, this)
  }
}

/** What one call holds, from its first to its last moment. */
export class CallMemory {
  private readonly connections: Connections
  /** null: the call is not counted. */
  private readonly connection: Connection | null
  private bytes = 0
  private requestBytes = 0
  private unreadBytes = 0
  private expectedBytes = 0
  private waiting: Waiting | null = null
  /** Requests that were begun and not answered. */
  private running = 0
  private isClosed = false

  constructor(connections: Connections, connection: Connection | null) {
    this.connections = connections
    this.connection = connection
    this.add(callBytes)
  }

  /** Logs and counts a subscription that was ended. Its connection stays open, because it may carry other calls. */
  noteSlowSubscriber(bytesMax: number): void {
    this.connections.slowSubscribers++
    this.connection?.reportDenied(
      'subscribe',
      `a slow subscriber had more than ${bytesMax} bytes of unread messages`,
    )
  }

  /** Of one more call on the same connection. */
  sibling(): CallMemory {
    return new CallMemory(this.connections, this.connection)
  }

  /** So many bytes more are held for this call; fewer, where it is negative. */
  add(bytes: number): void {
    if (this.connection === null || this.isClosed) return
    this.bytes += bytes
    this.connections.add(this.connection, bytes)
  }

  /** Part of a request came. */
  received(bytes: number): void {
    this.requestBytes += bytes
    this.add(bytes)
  }

  /** The requests that came until now are counted by their receiver. */
  handOver(): void {
    this.add(-this.requestBytes)
    this.requestBytes = 0
  }

  /**
   * Runs `begin` once there is room for what the call will answer, or `refuse` where there is none within `timeoutMs`.
   * Neither is run when the caller goes meanwhile. `answered` is due after `begin`.
   */
  admit(timeoutMs: number, begin: () => void, refuse: (error: RoundhouseError) => void): void {
    const { connection } = this
    if (connection === null) {
      begin()
      return
    }
    const run = () => {
      this.waiting = null
      this.expectedBytes = connection.answerBytes
      connection.expectedBytes += this.expectedBytes
      begin()
    }
    this.waiting = this.connections.admit(connection, timeoutMs, run, refuse)
  }

  /**
   * A request is at work. One whose call is taken back weighs on its connection until it has ended: so a caller that
   * takes calls back as fast as it makes them gets no more done at a time than others, and may do so.
   */
  begun(): void {
    this.running++
  }

  ended(): void {
    this.running--
    if (this.isClosed && this.connection !== null) this.connection.lingering--
  }

  /** The answer, or what stands for it, is under way to the caller. */
  answered(bytes: number): void {
    const { connection } = this
    if (connection === null || this.isClosed) return
    this.unreadBytes += bytes
    connection.unreadBytes += bytes
    if (this.expectedBytes > 0) {
      connection.answerBytes = Math.max(bytes, connection.answerBytes / 2)
      connection.expectedBytes -= this.expectedBytes
      this.expectedBytes = 0
    }
    this.add(bytes)
    this.connections.serve(connection)
  }

  /** The caller has it all, or is gone. */
  close(): void {
    const { connection } = this
    if (connection === null || this.isClosed) return
    this.add(-this.bytes)
    this.isClosed = true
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
  readonly refusals: Refusals
  readonly table: ConnectionTable
  slowSubscribers = 0
  /** The connections that a protocol serves, each with the function that closes it. */
  private readonly open = new Map<Connection, () => void>()
  private bytes = 0
  private cuts = 0
  private waits = 0

  constructor(limits: ConnectionLimits, clock: Clock, refusals: Refusals) {
    this.limits = limits
    this.clock = clock
    this.refusals = refusals
    this.table = new ConnectionTable(limits, clock, refusals)
  }

  /** `connections`, `connections_max` and `calls_bytes` are current values. The others count from the start. */
  stats(): Readonly<Record<string, number>> {
    return {
      connections: this.table.size,
      connections_max: this.limits.connectionsMax,
      connections_refused: this.table.refused,
      connections_too_slow: this.table.tooSlow,
      connections_cut: this.cuts,
      slow_subscribers: this.slowSubscribers,
      calls_waited: this.waits,
      calls_bytes: this.bytes,
    }
  }

  /** A protocol now serves the connection. `cut` closes it. */
  opened(connection: Connection, cut: () => void): void {
    this.open.set(connection, cut)
  }

  closed(connection: Connection): void {
    this.open.delete(connection)
  }

  add(connection: Connection, bytes: number): void {
    connection.bytes += bytes
    this.bytes += bytes
    if (bytes <= 0) return
    const { connectionBytesMax, allBytesMax } = this.limits
    if (connection.bytes > connectionBytesMax)
      this.cut(connection, `its calls hold more than ${connectionBytesMax} bytes`)
    else if (this.bytes > allBytesMax)
      this.cut(this.largest(), `of all connections, which hold more than ${allBytesMax} bytes, it holds most`)
  }

  /** null: it has begun. */
  admit(
    connection: Connection,
    timeoutMs: number,
    begin: () => void,
    refuse: (error: RoundhouseError) => void,
  ): Waiting | null {
    if (connection.waiting.size === 0 && this.hasRoom(connection)) {
      begin()
      return null
    }
    this.waits++
    const max = this.limits.unreadBytesMax
    const cancelTimer = this.clock.after(timeoutMs, () => {
      connection.waiting.delete(waiting)
      const what = 'answers that this connection does not read, in bytes'
      refuse(new RoundhouseError('OVERLOADED', { what, max }))
    })
    const waiting = { begin, cancelTimer }
    connection.waiting.add(waiting)
    return waiting
  }

  /** Begins what has waited and has room, a moment later: calls that are given up together end one by one. */
  serve(connection: Connection): void {
    if (connection.waiting.size === 0 || connection.isServing) return
    connection.isServing = true
    setImmediate(() => {
      connection.isServing = false
      for (const waiting of connection.waiting) {
        if (!this.hasRoom(connection)) return
        connection.waiting.delete(waiting)
        waiting.cancelTimer()
        waiting.begin()
      }
    })
  }

  private hasRoom({ unreadBytes, expectedBytes, answerBytes }: Connection): boolean {
    const held = unreadBytes + expectedBytes
    // One always may, however large the last one was.
    return held === 0 || held + answerBytes <= this.limits.unreadBytesMax
  }

  private largest(): Connection {
    let most: Connection | null = null
    for (const each of this.open.keys()) if (most === null || each.bytes > most.bytes) most = each
    return most!
  }

  cut(connection: Connection, why: string): void {
    if (connection.isCut) return
    connection.isCut = true
    this.cuts++
    this.refusals.report('connection', connection.from, why)
    // Not from within one of its own calls.
    setImmediate(() => {
      this.open.get(connection)?.()
      // Under TLS the socket below it: its own waits for a write that is stuck.
      connection.accepted.socket.destroy()
    })
  }
}
