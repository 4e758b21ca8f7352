import { RemoteError, RoundhouseError } from '../../src/base/errors.ts'
import type { Bytes } from '../../src/base/lib/bytes.ts'
import {
  execute,
  type Heartbeat,
  type Identity,
  type OutgoingCall,
  type PeerService,
  type Peers,
  passOutcome,
  type Transfer,
  type WrongNode,
} from '../../src/cluster/node/ports.ts'
import type { Service } from '../../src/cluster/node/service.ts'
import type { PeerMessage, RoundFrame } from '../../src/cluster/shard/ports.ts'
import { payloadBytes } from '../../src/core/raft/types.ts'
import { unaddressedMethods } from '../../src/wire/peer/addressee.ts'
import type { World } from './world.ts'

/** A process as the network sees it. */
export interface Endpoint {
  readonly address: string
  readonly identity: () => Identity
  /** Null while the process is down. */
  readonly service: (Service & PeerService) | null
  /** Runs a callback in the process after `ms`, if it is still alive then. */
  readonly soon: (ms: number, run: () => void) => void
  readonly isPaused: boolean
}

export interface NetworkFaults {
  /** The probabilities that a message is lost or duplicated. */
  loss: number
  duplication: number
  delayMinMs: number
  /** The mean of the exponentially distributed extra delay. */
  delayMeanMs: number
  /** Whether the frames of a traffic class overtake each other. Intact streams preserve their order. */
  isReordering: boolean
  /** The maximum number of frames in flight per traffic class between two nodes. Further frames are dropped. */
  queueMax: number
  /** The loss probability by message kind: Raft's kinds, `round`, `request`, `heartbeat`, `execute` and `fetchChunk`. */
  lossByKind: ReadonlyMap<string, number>
}

export const goodNetwork: Readonly<NetworkFaults> = {
  loss: 0,
  duplication: 0,
  delayMinMs: 0.1,
  delayMeanMs: 0.4,
  isReordering: true,
  queueMax: Number.POSITIVE_INFINITY,
  lossByKind: new Map(),
}

const copyMsMax = 4_000
const oldRoundsMax = 200

type TrafficClass = 'appends' | 'control'
/** A stream from one address to another: the frames in flight, and when the last of them arrives. */
interface Stream {
  inFlight: number
  lastAtMs: number
}

/**
 * A simulated network that loses, duplicates, delays and reorders frames. Any two addresses can be partitioned, also in
 * one direction only, or clogged, which delays all traffic until the clog ends. An address is a name, which may lead one caller
 * to another machine or to none.
 */
export class SimNetwork {
  readonly faults: NetworkFaults = { ...goodNetwork }
  readonly world: World
  /** Observes every Raft message before any fault applies to it. */
  onSend: ((from: string, messages: readonly PeerMessage[]) => void) | null = null
  onSendRound: ((from: string, to: string, frame: RoundFrame) => void) | null = null
  /** The responses to the first rounds of each process, by route and number, as deliveries that can be repeated. */
  readonly oldResponses = new Map<string, () => void>()
  private readonly endpoints = new Map<string, Endpoint>()
  /** The `from>to` pairs that are partitioned, and when the clog of others ends. */
  private readonly partitioned = new Set<string>()
  private readonly clogs = new Map<string, number>()
  /** By `from>name`, what the caller's DNS returns instead of the right machine, and until when. */
  private readonly wrongNames = new Map<
    string,
    { readonly target: Endpoint | undefined; readonly untilMs: number }
  >()
  /** The time by which all delayed traffic has arrived, even if the cause ended earlier. */
  clearAtMs = 0
  private readonly streams = new Map<string, Stream>()
  /** By address, the rate at which it receives entries and snapshots, and until when its link is busy. */
  private readonly links = new Map<string, { readonly bytesPerSecond: number; busyUntilMs: number }>()
  /** By address, the transport of the latest process. */
  private readonly transports = new Map<string, SimPeers>()
  readonly counters = { sent: 0, lost: 0, duplicated: 0, dropped: 0, lostByKind: 0 }

  constructor(world: World) {
    this.world = world
  }

  attach(endpoint: Endpoint): void {
    this.endpoints.set(endpoint.address, endpoint)
  }

  /** Another endpoint may have taken the address by now, because machines swap addresses. */
  detach(endpoint: Endpoint): void {
    if (this.endpoints.get(endpoint.address) === endpoint) this.endpoints.delete(endpoint.address)
  }

  at(address: string): Endpoint | undefined {
    return this.endpoints.get(address)
  }

  /** The machine that a caller reaches at an address. */
  resolve(from: string, address: string): Endpoint | undefined {
    const wrong = this.wrongNames.size === 0 ? undefined : this.wrongNames.get(`${from}>${address}`)
    return wrong !== undefined && this.world.nowMs < wrong.untilMs ? wrong.target : this.at(address)
  }

  /** For `ms`, the name leads the caller to `target`, as a late DNS does. Without one, its lookup does not end or fails. */
  misresolve(from: string, name: string, target: Endpoint | undefined, ms: number): void {
    this.wrongNames.set(`${from}>${name}`, { target, untilMs: this.world.nowMs + ms })
  }

  disconnect(from: string, to: string): void {
    this.partitioned.add(`${from}>${to}`)
  }

  /** Partitions an address from all others, in both directions. */
  isolate(address: string): void {
    this.partition([address])
  }

  /** Partitions these addresses from all others, in both directions. */
  partition(side: readonly string[]): void {
    for (const other of this.endpoints.keys()) {
      if (side.includes(other)) continue
      for (const address of side) {
        this.disconnect(address, other)
        this.disconnect(other, address)
      }
    }
  }

  uncut(from: string, to: string): void {
    this.partitioned.delete(`${from}>${to}`)
  }

  /** Undoes a partition. */
  healPartition(side: readonly string[]): void {
    for (const pair of this.partitioned) {
      const [from, to] = pair.split('>') as [string, string]
      if (side.includes(from) !== side.includes(to)) this.partitioned.delete(pair)
    }
  }

  /** Holds all traffic from one address to the other for `ms`, and then delivers it. */
  clog(from: string, to: string, ms: number): void {
    const untilMs = this.world.nowMs + ms
    this.clogs.set(`${from}>${to}`, untilMs)
    this.clearAtMs = Math.max(this.clearAtMs, untilMs)
  }

  heal(): void {
    this.partitioned.clear()
    this.clogs.clear()
  }

  limitBandwidthTo(address: string, bytesPerSecond: number): void {
    this.links.set(address, { bytesPerSecond, busyUntilMs: 0 })
  }

  /** Queues the bytes on the receiver's link, and returns how long they take to pass it. */
  transmit(to: string, bytes: number): number {
    const link = this.links.get(to)
    if (link === undefined || bytes === 0) return 0
    const { nowMs } = this.world
    link.busyUntilMs = Math.max(nowMs, link.busyUntilMs) + (1_000 * bytes) / link.bytesPerSecond
    return link.busyUntilMs - nowMs
  }

  /** The delay of a frame that is sent now, in milliseconds. */
  delay(from: string, to: string): number {
    const { delayMinMs, delayMeanMs } = this.faults
    const clogged = this.clogs.size === 0 ? 0 : (this.clogs.get(`${from}>${to}`) ?? 0) - this.world.nowMs
    return Math.max(0, clogged) + delayMinMs - delayMeanMs * Math.log(1 - this.world.random.next())
  }

  /** The delay of a duplicate. Half of them arrive very late. */
  copyDelay(from: string, to: string): number {
    const { random } = this.world
    return this.delay(from, to) + (random.next() < 0.5 ? random.next() * copyMsMax : 0)
  }

  isLost(from: string, to: string): boolean {
    this.counters.sent++
    const isLost = this.partitioned.has(`${from}>${to}`) || this.world.random.next() < this.faults.loss
    if (isLost) this.counters.lost++
    return isLost
  }

  isKindLost(kind: string): boolean {
    const { lossByKind } = this.faults
    if (lossByKind.size === 0) return false
    const rate = lossByKind.get(kind)
    if (rate === undefined || this.world.random.next() >= rate) return false
    this.counters.lostByKind++
    return true
  }

  /** Sends a frame and runs `arrive` on delivery. */
  carry(
    from: string,
    target: Endpoint,
    trafficClass: TrafficClass,
    arrive: () => void,
    isCopy = false,
  ): void {
    const { isReordering, queueMax } = this.faults
    const isBounded = Number.isFinite(queueMax)
    const delayMs =
      isCopy && isReordering ? this.copyDelay(from, target.address) : this.delay(from, target.address)
    if (isReordering && !isBounded) {
      target.soon(delayMs, arrive)
      return
    }
    const name = `${from}>${target.address} ${trafficClass}`
    const stream = this.streams.get(name) ?? { inFlight: 0, lastAtMs: 0 }
    this.streams.set(name, stream)
    if (stream.inFlight >= queueMax) {
      this.counters.dropped++
      return
    }
    const { nowMs } = this.world
    const atMs = isReordering ? nowMs + delayMs : Math.max(nowMs + delayMs, stream.lastAtMs)
    stream.lastAtMs = atMs
    if (!isBounded) {
      target.soon(atMs - nowMs, arrive)
      return
    }
    stream.inFlight++
    // The frame leaves the queue even if its receiver has died meanwhile.
    this.world.at(atMs - nowMs, () => {
      stream.inFlight--
      target.soon(0, arrive)
    })
  }

  peersOf(
    self: Endpoint,
    addressOf: (node: string) => string | null,
    nodeAt: SimPeers['nodeAt'] = () => null,
  ): Peers {
    const peers = new SimPeers(this, self, addressOf, nodeAt)
    this.transports.set(self.address, peers)
    return peers
  }

  /** Tells all others that a process has died, as its kernel does by closing its connections. Otherwise they notice when they send. */
  resetConnections(dead: Endpoint): void {
    for (const [address, peers] of this.transports)
      if (address !== dead.address) peers.refuse(dead.identity().nodeId, dead)
  }
}

class SimPeers implements Peers {
  private readonly network: SimNetwork
  private readonly self: Endpoint
  private readonly addressOf: (node: string) => string | null
  readonly nodeAt: (address: string) => string | null
  private readonly wrongNodeListeners: ((wrong: WrongNode) => void)[] = []
  private readonly listeners: ((node: string) => void)[] = []
  private isClosed = false

  constructor(
    network: SimNetwork,
    self: Endpoint,
    addressOf: (node: string) => string | null,
    nodeAt: SimPeers['nodeAt'],
  ) {
    this.nodeAt = nodeAt
    this.network = network
    this.self = self
    this.addressOf = addressOf
  }

  send(node: string, trafficClass: TrafficClass, sent: readonly PeerMessage[]): void {
    const { network, self } = this
    network.onSend?.(self.address, sent)
    const to = this.addressOf(node)
    if (this.isClosed || to === null || network.isLost(self.address, to)) return
    const target = network.resolve(self.address, to)
    if (target === undefined) return
    const frame = sent.filter(({ message }) => !network.isKindLost(message.kind))
    if (frame.length === 0) return
    const deliver = () =>
      this.deliver(node, to, target, trafficClass, (service, from) => service.receive(from, frame))
    const waitMs = trafficClass === 'appends' ? network.transmit(to, bytesOf(frame)) : 0
    if (waitMs === 0) deliver()
    else self.soon(waitMs, deliver)
  }

  sendRound(node: string, frame: RoundFrame): void {
    const { network, self } = this
    const { nodeId } = self.identity()
    network.onSendRound?.(nodeId, node, frame)
    // The worst moment for a very late copy of a response: a new process uses the same round number.
    if (frame.kind === 'request') network.oldResponses.get(`${node}>${nodeId} ${frame.number}`)?.()
    const to = this.addressOf(node)
    if (this.isClosed || to === null || network.isLost(self.address, to) || network.isKindLost('round'))
      return
    const target = network.resolve(self.address, to)
    if (target === undefined) return
    if (frame.kind === 'response' && frame.number <= oldRoundsMax && target.identity().nodeId === node)
      network.oldResponses.set(`${nodeId}>${node} ${frame.number}`, () =>
        target.soon(0, () => target.service?.receiveRound(nodeId, frame)),
      )
    this.deliver(node, to, target, 'control', (service, from) => service.receiveRound(from, frame))
  }

  private deliver(
    node: string,
    address: string,
    target: Endpoint,
    trafficClass: TrafficClass,
    receive: (service: PeerService, from: string) => void,
  ): void {
    const { network, self } = this
    const identity = self.identity()
    const copies = network.world.random.next() < network.faults.duplication ? 2 : 1
    if (copies === 2) network.counters.duplicated++
    const arrive = () => {
      const { service } = target
      if (service === null || this.isWrongNode(node, address, target)) return
      try {
        service.admit(identity)
      } catch {
        return
      }
      receive(service, identity.nodeId)
    }
    network.carry(self.address, target, trafficClass, arrive)
    if (copies === 2) network.carry(self.address, target, trafficClass, arrive, true)
    if (target.service === null) this.refuse(node, target)
  }

  /** The receiver's check of the addressee, whose failure the sender learns. */
  private isWrongNode(node: string | null, address: string, target: Endpoint): boolean {
    const reached = target.identity().nodeId
    if (node === null || node === reached) return false
    this.self.soon(0, () => {
      for (const listener of this.wrongNodeListeners) listener({ node, address, reached })
    })
    return true
  }

  refuse(node: string, { address }: Endpoint): void {
    this.self.soon(this.network.delay(address, this.self.address), () => {
      for (const listener of this.listeners) listener(node)
    })
  }

  /** A request and its response, either of which may be lost. */
  private exchange<Response>(
    kind: string,
    address: string,
    timeoutMs: number,
    run: (service: Service & PeerService) => Promise<Response> | Response,
    addressee = this.nodeAt(address),
  ): Promise<Response> {
    const { network, self } = this
    return new Promise((resolve, reject) => {
      let isSettled = false
      const settle = (work: () => void) => {
        if (isSettled) return
        isSettled = true
        work()
      }
      self.soon(timeoutMs, () =>
        settle(() =>
          reject(new RoundhouseError('DEADLINE', { afterMs: timeoutMs, what: `no answer from ${address}` })),
        ),
      )
      const target = network.resolve(self.address, address)
      const fail = () =>
        self.soon(network.delay(address, self.address), () =>
          settle(() => reject(new RoundhouseError('UNREACHABLE', { address, why: 'connection refused' }))),
        )
      if (target === undefined || target.service === null) return fail()
      if (network.isLost(self.address, address) || network.isKindLost(kind)) return
      const respond = (work: () => void, bytes = 0) => {
        if (network.isLost(address, self.address) || network.isKindLost(kind)) return
        self.soon(network.delay(address, self.address) + network.transmit(self.address, bytes), () =>
          settle(work),
        )
      }
      const isTwice = kind !== 'execute' && network.world.random.next() < network.faults.duplication
      const arrive = () => {
        const { service } = target
        if (service === null) return fail()
        if (this.isWrongNode(addressee, address, target)) {
          const error = new RoundhouseError('UNREACHABLE', { address, why: 'it leads to another node' })
          return respond(() => reject(error))
        }
        Promise.resolve()
          .then(() => run(service))
          .then(
            value => respond(() => resolve(value), value instanceof Uint8Array ? value.length : 0),
            (error: Error) => respond(() => reject(asReceived(error))),
          )
      }
      target.soon(network.delay(self.address, address), arrive)
      // Heartbeats carry the time, so a late one would skew clocks, which is a separate fault.
      if (isTwice) target.soon(network[kind === 'ask' ? 'copyDelay' : 'delay'](self.address, address), arrive)
    })
  }

  request(address: string, method: string, body: string, timeoutMs: number): Promise<string> {
    const identity = this.self.identity()
    const addressee = unaddressedMethods.includes(method) ? null : this.nodeAt(address)
    return this.exchange(
      'ask',
      address,
      timeoutMs,
      service => service.handleRequest(identity, method, body),
      addressee,
    )
  }

  heartbeat(address: string, heartbeat: Heartbeat, timeoutMs: number, node?: string): Promise<Heartbeat> {
    return this.exchange(
      'heartbeat',
      address,
      timeoutMs,
      service => service.heartbeat(heartbeat),
      node ?? null,
    )
  }

  submit(address: string, outgoing: OutgoingCall): void {
    const { call, graceMs } = outgoing
    const timeoutMs = call.timeoutMs + graceMs
    passOutcome(
      this.exchange('execute', address, timeoutMs, service => execute(service, call)),
      outgoing,
    )
  }

  fetchChunk(address: string, transfer: Transfer, timeoutMs: number): Promise<Bytes> {
    return this.exchange('fetchChunk', address, timeoutMs, service => service.readChunk(transfer)).then(
      bytes => {
        if (bytes.length <= transfer.length) return bytes
        throw new RoundhouseError('CORRUPT', { where: transfer.part, what: 'the chunk is too long' })
      },
    )
  }

  onRefused(listener: (node: string) => void): void {
    this.listeners.push(listener)
  }

  onWrongNode(listener: (wrong: WrongNode) => void): void {
    this.wrongNodeListeners.push(listener)
  }

  async close(): Promise<void> {
    this.isClosed = true
  }
}

/** Even an empty append takes some bytes, so that it cannot overtake the others on a limited link. */
function bytesOf(frame: readonly PeerMessage[]): number {
  return frame.reduce((sum, { message }) => sum + 32 + payloadBytes(message.entries), 0)
}

/** The error as a peer receives it, with its code and text but without its details. */
function asReceived(error: Error): Error {
  if (!(error instanceof RoundhouseError)) return error
  return new RemoteError(error.code, error.message, leaderOf(error))
}

function leaderOf({ facts }: RoundhouseError): string | null {
  const { address } = facts as { readonly address?: unknown }
  return typeof address === 'string' ? address : null
}
