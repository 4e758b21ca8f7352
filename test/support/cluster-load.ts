/**
 * A workload that checks every response. Each key is a register with one writer that writes 1, 2, 3, …, which reduces
 * linearizability to two bounds. Every read is checked against them, during faults as well as after. A read must not be
 * older than any value acknowledged or read before it started, nor newer than what the writer had sent when it ended.
 * An acknowledged key that is "not found" reads as 0 and violates the first bound.
 *
 * Many sessions increment the counters. Every reply must be a different number, and the sum must equal the number of
 * replies.
 */
import type { CommandResponse } from '../../src/base/gen/clusterpb/cluster.ts'
import type { Client, Session } from './cluster-client.ts'
import { scale } from './scale.ts'

/** The pause between two calls of a client, which leaves CPU for the tests that run concurrently. */
const defaultThinkMs = scale(60, 0)
/** A client's timeout, which is far longer than any failure may last. */
const timeoutMs = 60_000
/** The maximum number of violations that are reported. */
const violationsMax = 10

export interface LoadOptions {
  readonly prefix: string
  readonly keys: number
  readonly writers: number
  readonly readers: number
  /** The number of counters besides the registers, and of the sessions that increment them. */
  readonly counters?: number
  readonly incrementers?: number
  /** The size of a value. */
  readonly valueBytes?: number
  /** The pause between two calls of a client. */
  readonly thinkMs?: number
  /** Returns the address for each attempt. */
  readonly pick: () => string
}

export class Load {
  readonly violations: string[] = []
  readonly counts = { writes: 0, reads: 0, increments: 0, retried: 0 }
  private readonly client: Client
  private readonly options: LoadOptions
  /** For each key, the highest number sent and the lowest number that a read may return. */
  private readonly sent: Uint32Array
  private readonly floor: Uint32Array
  private readonly replies: Set<number>[]
  private readonly padding: string
  private running: Promise<unknown> = Promise.resolve()
  private isStopping = false
  private failure: Error | null = null
  private listeners = new Set<() => void>()

  constructor(client: Client, options: LoadOptions) {
    this.client = client
    this.options = options
    this.sent = new Uint32Array(options.keys)
    this.floor = new Uint32Array(options.keys)
    this.replies = Array.from({ length: options.counters ?? 0 }, () => new Set<number>())
    this.padding = ' '.repeat(Math.max(0, (options.valueBytes ?? 0) - 10))
  }

  get keys(): number {
    return this.options.keys
  }

  /** Writes every key once. */
  async fill(sessions = 64): Promise<void> {
    let next = 0
    await Promise.all(
      Array.from({ length: sessions }, async () => {
        const session = this.client.session()
        while (next < this.keys) await this.write(session, next++)
      }),
    )
  }

  /** Writes, reads and increments until `stop`. */
  start(): void {
    const { writers, readers, incrementers = 0, thinkMs = defaultThinkMs } = this.options
    const forever = async (work: () => Promise<void>) => {
      try {
        while (!this.isStopping && this.failure === null) {
          await work()
          if (thinkMs > 0) await new Promise(resolve => setTimeout(resolve, thinkMs))
        }
      } catch (error) {
        this.failure ??= error as Error
        for (const listener of this.listeners) listener()
      }
    }
    this.isStopping = false
    const clients = []
    for (let writer = 0; writer < writers; writer++) {
      const session = this.client.session()
      const own = Math.floor((this.keys - 1 - writer) / writers) + 1
      clients.push(forever(() => this.write(session, writer + writers * random(own))))
    }
    for (let reader = 0; reader < readers; reader++)
      clients.push(forever(() => this.read(random(this.keys), this.options.pick)))
    for (let each = 0; each < incrementers; each++) {
      const session = this.client.session()
      clients.push(forever(() => this.increment(session, random(this.replies.length))))
    }
    this.running = Promise.all(clients)
  }

  /** Resolves after `count` more acknowledged writes to registers or counters. Rejects once a client has failed. */
  async writesMore(count: number): Promise<void> {
    const until = this.counts.writes + this.counts.increments + count
    await new Promise<void>((resolve, reject) => {
      const check = () => {
        if (this.failure === null && this.counts.writes + this.counts.increments < until) return
        this.listeners.delete(check)
        if (this.failure === null) resolve()
        else reject(this.failure)
      }
      this.listeners.add(check)
      check()
    })
  }

  /** Stops the load after the calls in flight have settled. */
  async stop(): Promise<void> {
    this.isStopping = true
    await this.running
    if (this.failure !== null) throw this.failure
  }

  /** Checks every key through each of these nodes. */
  async verify(addresses: readonly string[], clients = 64): Promise<void> {
    const total = this.keys * addresses.length
    let next = 0
    await Promise.all(
      Array.from({ length: clients }, async () => {
        while (next < total) {
          const each = next++
          const address = addresses[each % addresses.length]!
          await this.read(Math.floor(each / addresses.length), () => address)
        }
      }),
    )
    for (const [counter, replies] of this.replies.entries()) {
      const name = this.counterName(counter)
      for (const address of addresses) {
        const response = await this.client.read(
          () => address,
          { command: 'GET', key: name },
          Date.now() + timeoutMs,
        )
        const value = numberOf(response)
        if (value !== replies.size)
          this.violate(`${name} is ${value} through ${address} after ${replies.size} increments`)
      }
    }
  }

  private async write(session: Session, key: number): Promise<void> {
    const version = ++this.sent[key]!
    const retriedBefore = session.retried
    const args = [`${version}${this.padding}`]
    await session.write(
      this.options.pick,
      { command: 'SET', key: this.keyName(key), args },
      Date.now() + timeoutMs,
    )
    this.floor[key] = Math.max(this.floor[key]!, version)
    this.counts.retried += session.retried - retriedBefore
    this.counts.writes += 1
    for (const listener of this.listeners) listener()
  }

  /** Reads a key and checks the result. */
  async read(key: number, pick: () => string): Promise<void> {
    const floor = this.floor[key]!
    const name = this.keyName(key)
    let address = ''
    const choose = () => {
      address = pick()
      return address
    }
    const response = await this.client.read(choose, { command: 'GET', key: name }, Date.now() + timeoutMs)
    const value = numberOf(response)
    const sent = this.sent[key]!
    if (value < floor) {
      const description = response.response === undefined ? 'not found' : String(value)
      this.violate(
        `${name} is ${description} through ${address}, though ${floor} was known before the read began`,
      )
    } else if (value > sent || Number.isNaN(value))
      this.violate(`${name} is ${value} through ${address}, though only ${sent} were written`)
    else this.floor[key] = Math.max(this.floor[key]!, value)
    this.counts.reads += 1
  }

  private async increment(session: Session, counter: number): Promise<void> {
    const name = this.counterName(counter)
    const retriedBefore = session.retried
    const response = await session.write(
      this.options.pick,
      { command: 'INCR', key: name },
      Date.now() + timeoutMs,
    )
    const replies = this.replies[counter]!
    const value = numberOf(response)
    if (replies.has(value)) this.violate(`two increments of ${name} were answered ${value}`)
    replies.add(value)
    this.counts.retried += session.retried - retriedBefore
    this.counts.increments += 1
    for (const listener of this.listeners) listener()
  }

  private keyName(key: number): string {
    return `${this.options.prefix}:${key}`
  }

  private counterName(counter: number): string {
    return `${this.options.prefix}:counter:${counter}`
  }

  private violate(description: string): void {
    if (this.violations.length < violationsMax) this.violations.push(description)
  }
}

/** The number in a value or a count, or 0 for a missing key. */
export function numberOf({ response }: CommandResponse): number {
  switch (response?.$case) {
    case undefined:
      return 0
    case 'value':
      return Number(response.value.toString('latin1'))
    case 'count':
      return Number(response.value)
    default:
      return Number.NaN
  }
}

/** A value as text, or null for a missing key. */
export function textOf({ response }: CommandResponse): string | null {
  return response?.$case === 'value' ? response.value.toString() : null
}

function random(below: number): number {
  return Math.floor(Math.random() * below)
}
