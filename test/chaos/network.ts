/**
 * The network between the nodes of a chaos run. Every node has a proxy, whose address it advertises to its peers. The
 * source address identifies the caller (127.0.1.N is node N), so each direction between two nodes is a separate `Path`,
 * whichever node dialed:
 *
 *   node2 ──127.0.1.2──▶ [proxy of node1] ──▶ node1        bytes to the right: path 2→1, to the left: path 1→2
 *
 * Like TCP, this network neither loses nor duplicates bytes. A silent path buffers data and connection closes, as with
 * an unplugged cable, and delivers them late when it is healed. HTTP/2 traffic can be duplicated only as a whole
 * connection, so `replay` resends a caller's bytes over a new one. Every call, vote, entry and forwarded command then
 * arrives a second time, seconds or minutes late.
 */
import { connect, createServer, type Server, type Socket } from 'node:net'
import type { Random } from '../../src/base/lib/prng.ts'

/** One direction between two nodes. */
export interface Path {
  /** Whether data is buffered instead of delivered. */
  isSilent: boolean
  /** Whether connections from either side are reset, as by a firewall. */
  isRejecting: boolean
  delayMs: number
  /** The maximum extra delay, drawn for each chunk. */
  jitterMs: number
  /** Null means unlimited. */
  bytesPerSecond: number | null
}

const clear: Path = { isSilent: false, isRejecting: false, delayMs: 0, jitterMs: 0, bytesPerSecond: null }

export const networkLimits = {
  /** The bytes in flight per direction of a connection. Beyond this the sender waits, as with a full window. */
  pumpBytesMax: 4 * 2 ** 20,
  /** How much of the start of a connection is recorded for a replay. */
  replayBytesMax: 2 ** 20,
  /** How long a replayed connection stays open to be read. */
  replayMs: 3_000,
  /** The interval between checks whether a started node is listening. */
  probeMs: 40,
  /** The number of closed connections that each proxy retains for replays. */
  endedMax: 16,
} as const

export class Network {
  private readonly paths = new Map<string, Path>()
  private readonly proxies = new Map<string, NodeProxy>()
  private readonly callers = new Map<string, string>()
  readonly random: Random

  constructor(random: Random) {
    this.random = random
  }

  /** `source` is the address from which the node dials. */
  add(node: string, source: string, port: number, targetPort: number): NodeProxy {
    this.callers.set(source, node)
    const proxy = new NodeProxy(this, node, port, targetPort)
    this.proxies.set(node, proxy)
    return proxy
  }

  path(from: string, to: string): Path {
    const name = `${from}>${to}`
    let path = this.paths.get(name)
    if (path === undefined) {
      path = { ...clear }
      this.paths.set(name, path)
    }
    return path
  }

  /** Changes paths, with immediate effect on the data in flight. */
  change(pairs: Iterable<readonly [from: string, to: string]>, change: Partial<Path>): void {
    for (const [from, to] of pairs) {
      Object.assign(this.path(from, to), change)
      for (const proxy of this.proxies.values()) proxy.changed(from, to)
    }
  }

  heal(pairs: Iterable<readonly [from: string, to: string]>): void {
    this.change(pairs, clear)
  }

  /** Resets the connections between the two nodes. */
  reset(one: string, other: string): number {
    return (this.proxies.get(one)?.reset(other) ?? 0) + (this.proxies.get(other)?.reset(one) ?? 0)
  }

  /** Silently and permanently stalls the current connections between the two nodes. New connections work. */
  hang(one: string, other: string): void {
    this.proxies.get(one)?.hang(other)
    this.proxies.get(other)?.hang(one)
  }

  /** Resends what `from` has sent to `to`, and returns the number of replayed connections. */
  replay(from: string, to: string): number {
    return this.proxies.get(to)?.replay(from) ?? 0
  }

  callerBehind(address: string): string | null {
    return this.callers.get(address.replace(/^::ffff:/, '')) ?? null
  }

  async close(): Promise<void> {
    await Promise.all([...this.proxies.values()].map(proxy => proxy.close()))
  }
}

interface Connection {
  readonly caller: string
  readonly toNode: Pump
  readonly toCaller: Pump
  readonly output: Buffer[]
  outputBytes: number
  destroy(): void
}

export class NodeProxy {
  readonly node: string
  readonly port: number
  private readonly targetPort: number
  private readonly network: Network
  private readonly connections = new Set<Connection>()
  private readonly ended: Connection[] = []
  private readonly replays = new Set<Socket>()
  private server: Server | null = null
  /** Counts the starts and exits of its process, so that work for an earlier one can be dropped. */
  private incarnations = 0

  constructor(network: Network, node: string, port: number, targetPort: number) {
    this.network = network
    this.node = node
    this.port = port
    this.targetPort = targetPort
  }

  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  /**
   * Called when the process starts. Listens only once the node does, so that the kernel refuses earlier connections.
   */
  open(): void {
    const incarnation = ++this.incarnations
    const probe = () => {
      if (this.incarnations !== incarnation) return
      const socket = connect({ host: '127.0.0.1', port: this.targetPort })
      socket.once('connect', () => {
        socket.destroy()
        if (this.incarnations === incarnation && this.server === null) this.listen()
      })
      socket.once('error', () => setTimeout(probe, networkLimits.probeMs))
    }
    probe()
  }

  /** Called when the process has exited. The kernel then refuses connections, as it would without a proxy. */
  shut(): void {
    this.incarnations += 1
    this.server?.close()
    this.server = null
  }

  async close(): Promise<void> {
    this.shut()
    for (const connection of [...this.connections]) connection.destroy()
    for (const socket of this.replays) socket.destroy()
  }

  changed(from: string, to: string): void {
    for (const { caller, toNode, toCaller, destroy } of [...this.connections]) {
      const isLocal = (from === caller && to === this.node) || (from === this.node && to === caller)
      if (!isLocal) continue
      if (this.isRejecting(caller)) destroy()
      else {
        toNode.kick()
        toCaller.kick()
      }
    }
  }

  hang(caller: string): void {
    for (const { toNode, toCaller } of [...this.connections].filter(each => each.caller === caller))
      for (const pump of [toNode, toCaller]) pump.stop()
  }

  reset(caller: string): number {
    const its = [...this.connections].filter(each => each.caller === caller)
    for (const { destroy } of its) destroy()
    return its.length
  }

  replay(caller: string): number {
    const its = [...this.ended, ...this.connections].filter(
      each => each.caller === caller && each.outputBytes > 0,
    )
    for (const { output } of its) {
      const socket = connect({ host: '127.0.0.1', port: this.targetPort })
      this.replays.add(socket)
      const timer = setTimeout(() => socket.destroy(), networkLimits.replayMs)
      socket.on('error', () => {})
      socket.once('close', () => {
        clearTimeout(timer)
        this.replays.delete(socket)
      })
      socket.resume()
      for (const piece of output) socket.write(piece)
    }
    return its.length
  }

  private listen(): void {
    this.server = createServer({ allowHalfOpen: true }, socket => this.accept(socket))
    this.server.listen(this.port, '127.0.0.1')
  }

  private isRejecting(caller: string): boolean {
    return (
      this.network.path(caller, this.node).isRejecting || this.network.path(this.node, caller).isRejecting
    )
  }

  private accept(inbound: Socket): void {
    inbound.on('error', () => {})
    const caller = this.network.callerBehind(inbound.remoteAddress ?? '') ?? 'outside'
    if (this.isRejecting(caller)) {
      inbound.resetAndDestroy()
      return
    }
    const outbound = connect({ host: '127.0.0.1', port: this.targetPort, allowHalfOpen: true, noDelay: true })
    inbound.setNoDelay(true)
    const { random } = this.network
    const destroy = () => {
      this.connections.delete(connection)
      this.ended.push(connection)
      if (this.ended.length > networkLimits.endedMax) this.ended.shift()
      for (const socket of [inbound, outbound]) socket.resetAndDestroy()
      for (const pump of [toNode, toCaller]) pump.stop()
    }
    const end = () => {
      if (this.connections.has(connection)) destroy()
    }
    const closed = () => {
      if (inbound.closed && outbound.closed) end()
    }
    inbound.once('close', closed)
    outbound.once('close', closed)
    const toNode = new Pump(inbound, outbound, this.network.path(caller, this.node), random, end)
    const toCaller = new Pump(outbound, inbound, this.network.path(this.node, caller), random, end)
    const connection: Connection = { caller, toNode, toCaller, output: [], outputBytes: 0, destroy: end }
    this.connections.add(connection)
    inbound.on('data', (piece: Buffer) => {
      const left = networkLimits.replayBytesMax - connection.outputBytes
      if (left <= 0) return
      connection.output.push(piece.subarray(0, left))
      connection.outputBytes += Math.min(left, piece.length)
    })
  }
}

type Item =
  | { readonly dueMs: number; readonly piece: Buffer }
  | { readonly dueMs: number; readonly piece: null }

/** Carries the bytes of one direction of a connection in order, followed by its close. */
class Pump {
  private readonly source: Socket
  private readonly sink: Socket
  private readonly path: Path
  private readonly random: Random
  private readonly broken: () => void
  private readonly items: Item[] = []
  private bytes = 0
  private lastDueMs = 0
  private timer: NodeJS.Timeout | null = null
  private isBlocked = false
  private isStopped = false

  /** `broken` is called to reset the connection at both ends. */
  constructor(source: Socket, sink: Socket, path: Path, random: Random, broken: () => void) {
    this.source = source
    this.sink = sink
    this.path = path
    this.random = random
    this.broken = broken
    source.on('data', (piece: Buffer) => this.put(piece))
    source.once('end', () => this.put(null))
    // A reset does not cross a silent path either. It arrives late, as a close.
    source.on('error', () => this.put(null))
    source.once('close', isError => {
      if (isError) this.put(null)
    })
    sink.on('drain', () => {
      this.isBlocked = false
      this.kick()
    })
  }

  stop(): void {
    this.isStopped = true
    if (this.timer !== null) clearTimeout(this.timer)
  }

  kick(): void {
    if (this.timer !== null) clearTimeout(this.timer)
    this.timer = null
    const nowMs = performance.now()
    while (!this.isStopped && !this.isBlocked && !this.path.isSilent) {
      const item = this.items[0]
      if (item === undefined) break
      if (item.dueMs > nowMs) {
        this.timer = setTimeout(() => this.kick(), item.dueMs - nowMs)
        break
      }
      this.items.shift()
      this.deliver(item)
    }
    if (this.source.isPaused() && this.bytes < networkLimits.pumpBytesMax / 2) this.source.resume()
  }

  private put(piece: Buffer | null): void {
    if (this.isStopped) return
    const { delayMs, jitterMs, bytesPerSecond } = this.path
    const nowMs = performance.now()
    let dueMs = Math.max(this.lastDueMs, nowMs + delayMs + jitterMs * this.random.next())
    if (bytesPerSecond !== null && piece !== null) dueMs += (piece.length * 1000) / bytesPerSecond
    this.lastDueMs = dueMs <= nowMs ? 0 : dueMs
    this.items.push({ dueMs, piece })
    this.bytes += piece?.length ?? 0
    if (this.bytes >= networkLimits.pumpBytesMax) this.source.pause()
    this.kick()
  }

  private deliver({ piece }: Item): void {
    if (piece === null) {
      if (this.source.errored !== null || this.source.destroyed) this.broken()
      else this.sink.end()
      return
    }
    this.bytes -= piece.length
    if (!this.sink.write(piece)) this.isBlocked = true
  }
}
