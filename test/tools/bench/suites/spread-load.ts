/**
 * A load of GETs or SETs on the same number of keys in every hash slot. `redis-benchmark --cluster` cannot replace it: that
 * program gives each pipeline one hash tag, and version 7.0 uses one tag per node, so it reaches one shard per node.
 *
 * The client shares its cores with the servers, so it neither encodes nor parses while it runs. A pipeline is a slice of
 * commands that were encoded in advance, and its replies are compared with the only correct bytes.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { shardOfSlot, slotCount, slotOf } from '../../../../src/base/api/slot.ts'
import { sum } from '../../../../src/base/lib/lists.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'

export interface Target {
  /** A port of 127.0.0.1. */
  readonly port: number
  /** Whether each key goes to the node that owns its slot, according to CLUSTER NODES. Otherwise all go to `port`. */
  readonly isCluster: boolean
}

export interface Calls {
  readonly command: 'SET' | 'GET'
  readonly pipeline: number
}

export interface Outcome {
  readonly perSecond: number
  readonly clientCpuUs: number
  /** The number of calls to each of the `shardCount` equal ranges of slots. */
  readonly callsByShard: readonly number[]
}

interface Key {
  readonly name: string
  readonly slot: number
}

/** The calls to one server. Its connections take turns at sending the next commands. */
interface Route {
  readonly port: number
  readonly keys: readonly Key[]
  /** One command per key, all of the same length, followed by the first ones again so that no pipeline wraps around. */
  readonly commands: Buffer
  readonly commandBytes: number
  sent: number
}

export const shardCount = 64
const connectionCount = 50
const keysPerSlotDefault = 6
const value = 'v'.repeat(128)
const fillPipeline = 100
/** A run is repeated if a slot moves to another node meanwhile. */
const attemptsMax = 5

export const loadText = `${connectionCount} connections, ${keysPerSlotDefault} keys in each slot, values of ${value.length} bytes`

const bulk = (text: string) => `$${text.length}\r\n${text}\r\n`

class SlotMoved extends Error {}

export class SpreadLoad {
  private readonly keys: readonly Key[]
  private readonly signal: AbortSignal

  constructor(signal: AbortSignal, keysPerSlot = keysPerSlotDefault) {
    this.keys = shuffledKeys(keysPerSlot)
    this.signal = signal
  }

  /** Writes every key. A run of GETs fails if a key is missing. */
  async fill(target: Target): Promise<void> {
    const calls = { command: 'SET', pipeline: fillPipeline } as const
    await this.run(target, calls, route => route.sent < route.keys.length)
  }

  /** Sends calls without counting them, so that the servers compile their code. */
  async warmUp(target: Target, calls: Calls, durationMs: number): Promise<void> {
    await this.run(target, calls, (_, elapsedMs) => elapsedMs < durationMs)
  }

  /** Throws if a reply is wrong, or if the calls were not spread over all shards. */
  async measure(target: Target, calls: Calls, durationMs: number): Promise<Outcome> {
    const outcome = await this.run(target, calls, (_, elapsedMs) => elapsedMs < durationMs)
    assertSpread(outcome.callsByShard)
    return outcome
  }

  private async run(target: Target, calls: Calls, hasMore: HasMore): Promise<Outcome> {
    for (let attempt = 1; ; attempt++) {
      const routes = [...(await keysByPort(target, this.keys))].map(([port, keys]) =>
        routeOf(port, keys, calls),
      )
      try {
        return await send(routes, calls, hasMore, this.signal)
      } catch (error) {
        if (!(error instanceof SlotMoved) || attempt === attemptsMax) throw error
      }
    }
  }
}

/** A faster node gets more calls in a closed loop, so the shares of the shards are not equal. */
const shareOfMeanMin = 0.1

export function assertSpread(callsByShard: readonly number[]): void {
  const callsMin = (shareOfMeanMin * sum(callsByShard)) / shardCount
  const reached = callsByShard.filter(calls => calls > callsMin).length
  assert.equal(reached, shardCount, `the load reached only ${reached} of ${shardCount} shards`)
}

function shuffledKeys(keysPerSlot: number): Key[] {
  const random = new Prng(1)
  const counts = new Uint8Array(slotCount)
  const keys: Key[] = []
  for (let number = 0; keys.length < keysPerSlot * slotCount; number++) {
    const name = `key:${String(number).padStart(12, '0')}`
    const slot = slotOf(Buffer.from(name))
    if (counts[slot] === keysPerSlot) continue
    counts[slot]!++
    // This is the "inside-out" form of the Fisher-Yates shuffle.
    const position = random.below(keys.length + 1)
    keys.push(keys[position]!)
    keys[position] = { name, slot }
  }
  return keys
}

async function keysByPort({ port, isCluster }: Target, keys: readonly Key[]): Promise<Map<number, Key[]>> {
  const ports = isCluster ? await portsBySlot(port) : new Uint16Array(slotCount).fill(port)
  const groups = new Map([...new Set(ports)].map((each): [number, Key[]] => [each, []]))
  for (const key of keys) groups.get(ports[key.slot]!)!.push(key)
  return groups
}

async function portsBySlot(port: number): Promise<Uint16Array> {
  const connection = await RedisConnection.open(port)
  const text = String(await connection.call(['CLUSTER', 'NODES']).finally(() => connection.close()))
  const ports = new Uint16Array(slotCount)
  for (const line of text.trim().split('\n')) {
    const [, address = '', , , , , , , ...ranges] = line.trim().split(' ')
    for (const range of ranges) {
      const [first, last = first] = range.split('-').map(Number)
      ports.fill(Number(/:(\d+)@/.exec(address)?.[1]), first, last! + 1)
    }
  }
  assert.ok(!ports.includes(0), `CLUSTER NODES does not assign every slot: ${text}`)
  return ports
}

function routeOf(port: number, keys: readonly Key[], { command, pipeline }: Calls): Route {
  const encode = ({ name }: Key) =>
    command === 'SET'
      ? `*3\r\n${bulk('SET')}${bulk(name)}${bulk(value)}`
      : `*2\r\n${bulk('GET')}${bulk(name)}`
  const texts = Array.from({ length: keys.length + pipeline }, (_, i) => encode(keys[i % keys.length]!))
  const commands = Buffer.from(texts.join(''), 'latin1')
  return { port, keys, commands, commandBytes: texts[0]!.length, sent: 0 }
}

type HasMore = (route: Route, elapsedMs: number) => boolean

async function send(
  routes: readonly Route[],
  { command, pipeline }: Calls,
  hasMore: HasMore,
  signal: AbortSignal,
): Promise<Outcome> {
  signal.throwIfAborted()
  const replies = Buffer.from((command === 'SET' ? '+OK\r\n' : bulk(value)).repeat(pipeline))
  const pipes = Array.from(
    { length: connectionCount },
    (_, i) => new Pipe(routes[i % routes.length]!, replies),
  )
  const close = (error?: Error) => {
    for (const { socket } of pipes) socket.destroy(error)
  }
  const abort = () => close(signal.reason as Error)
  signal.addEventListener('abort', abort)
  try {
    await Promise.all(pipes.map(({ socket }) => once(socket, 'connect')))
    const [startedMs, cpuBefore] = [performance.now(), process.cpuUsage()]
    await Promise.all(
      pipes.map(pipe => pipe.run(pipeline, route => hasMore(route, performance.now() - startedMs))),
    )
    const [elapsedMs, { user, system }] = [performance.now() - startedMs, process.cpuUsage(cpuBefore)]
    const calls = sum(routes.map(({ sent }) => sent))
    return {
      perSecond: (1_000 * calls) / elapsedMs,
      clientCpuUs: (user + system) / calls,
      callsByShard: callsByShardOf(routes),
    }
  } finally {
    signal.removeEventListener('abort', abort)
    close()
  }
}

function callsByShardOf(routes: readonly Route[]): number[] {
  const counts = new Array<number>(shardCount).fill(0)
  for (const { keys, sent } of routes)
    for (const [i, { slot }] of keys.entries())
      counts[shardOfSlot(slot, shardCount)]! += Math.ceil((sent - i) / keys.length)
  return counts
}

/** All sockets read into this buffer, because each read is handled before the next. */
const input = Buffer.alloc(64 * 1_024)

/** A connection with one pipeline in flight. */
class Pipe {
  readonly socket: Socket
  private readonly route: Route
  private readonly replies: Buffer
  private receivedBytes = 0
  private onReplies = () => {}

  constructor(route: Route, replies: Buffer) {
    this.route = route
    this.replies = replies
    const onread = { buffer: input, callback: (length: number) => this.receive(length) }
    this.socket = connect({ host: '127.0.0.1', port: route.port, noDelay: true, onread })
  }

  run(pipeline: number, hasMore: (route: Route) => boolean): Promise<void> {
    const { socket, route } = this
    return new Promise((resolve, reject) => {
      socket
        .on('error', reject)
        .on('close', () => reject(new Error(`port ${route.port} closed a connection`)))
      this.onReplies = () => {
        if (!hasMore(route)) return resolve()
        const start = (route.sent % route.keys.length) * route.commandBytes
        route.sent += pipeline
        socket.write(route.commands.subarray(start, start + pipeline * route.commandBytes))
      }
      this.onReplies()
    })
  }

  private receive(length: number): boolean {
    const { replies, receivedBytes } = this
    const end = receivedBytes + length
    if (end > replies.length || input.compare(replies, receivedBytes, end, 0, length) !== 0) {
      this.socket.destroy(errorOf(this.route.port, input.toString('latin1', 0, length)))
      return false
    }
    this.receivedBytes = end % replies.length
    if (end === replies.length) this.onReplies()
    return true
  }
}

function errorOf(port: number, received: string): Error {
  const line = /^-.*/m.exec(received)?.[0] ?? JSON.stringify(received.slice(0, 200))
  const message = `port ${port} returned an unexpected reply: ${line}`
  return line.startsWith('-MOVED ') ? new SlotMoved(message) : new Error(message)
}
