/**
 * Rounds of pipelining clients under the same faults: Redis connections to random nodes, and pipelines of the TypeScript client. Each
 * round must keep the order of its connections (linearizability/pipelined-round.ts).
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import type { Random } from '../../src/base/lib/prng.ts'
import { type CallError, type Client, connect } from '../../src/client/entry.ts'
import {
  type PipelinedOutcome,
  type Pipelining,
  runRound,
  wordsOf,
} from '../linearizability/pipelined-round.ts'
import type { Member, Members, Target } from './members.ts'

/** A round that waits for a frozen node does not stop the others. */
const lanes = 3
const roundPauseMs = 1_000
const callMsMax = 10_000
/** The rounds that run when their node is killed. */
const interruptedRounds = 10
/** Further errors add no information. */
const violationsMax = 5

export class PipelineLoad {
  readonly violations: string[] = []
  readonly counts = { rounds: 0, undecided: 0, done: 0, rejected: 0, unknown: 0, interrupted: 0 }
  private readonly target: Target
  private readonly random: Random
  private readonly client: Client
  private started = 0
  private isStopping = false
  private running: Promise<unknown> = Promise.resolve()

  private constructor(target: Target, random: Random, client: Client) {
    this.target = target
    this.random = random
    this.client = client
  }

  static async start(target: Target, random: Random): Promise<PipelineLoad> {
    const { addresses, secured, pick } = target
    const client = await connect({ addresses, timeout: callMsMax, ...secured?.login })
    const load = new PipelineLoad(target, random, client)
    const lane = async () => {
      while (!load.isStopping) {
        // During a fault, a call can fail at once and its error be lost with the connection, so a prefix is not certain.
        await load.round([pick(), pick()], 'unknown')
        await sleep(roundPauseMs)
      }
    }
    load.running = Promise.all(Array.from({ length: lanes }, lane))
    return load
  }

  close(): Promise<void> {
    this.isStopping = true
    return this.client.destroy()
  }

  async stop(): Promise<void> {
    this.isStopping = true
    await this.running
    if (this.counts.done === 0) this.violations.push('no call of a pipeline succeeded')
  }

  /** Kills a node of a healthy cluster in the middle of its connections' pipelines. Each must leave a prefix. */
  async killNode(members: Members, victim: Member): Promise<void> {
    const { address } = victim.process
    let isKilled = false
    let onBusy = () => {}
    const isBusy = new Promise<void>(resolve => {
      onBusy = resolve
    })
    const busyAt = this.counts.rounds + 2 * interruptedRounds
    const lane = async () => {
      while (!isKilled) {
        await this.round([address, address], 'interrupted')
        if (this.counts.rounds >= busyAt) onBusy()
      }
    }
    const running = Promise.all(Array.from({ length: interruptedRounds }, lane))
    try {
      await Promise.race([isBusy, running])
      isKilled = true
      await members.down(victim, 'kill')
      await running
    } finally {
      members.up(victim)
    }
  }

  /** `lost` is the outcome of a call whose connection has closed. */
  private async round(addresses: readonly string[], lost: 'unknown' | 'interrupted'): Promise<void> {
    const opened = await Promise.all(addresses.map(address => this.open(address)))
    try {
      const connections = opened.flatMap(redis => (redis === null ? [] : [this.throughRedis(redis, lost)]))
      const { verdict, outcomes, violation } = await runRound(
        `pipelined:${++this.started}`,
        this.random,
        [...connections, this.throughClient],
        this.throughClient,
      )
      this.counts.rounds++
      if (verdict === 'unknown') this.counts.undecided++
      for (const kind of outcomes) this.counts[kind]++
      if (violation !== null && this.violations.length < violationsMax) this.violations.push(violation)
    } finally {
      for (const redis of opened) redis?.disconnect()
    }
  }

  /** Returns null if the node does not respond. */
  private async open(address: string): Promise<Redis | null> {
    const { secured } = this.target
    const redis = new Redis(`redis://${address}`, {
      lazyConnect: true,
      enableReadyCheck: false,
      retryStrategy: () => null,
      commandTimeout: callMsMax,
      ...(secured && {
        username: secured.login.user,
        password: secured.login.password,
        tls: secured.socketOptions('password'),
      }),
    })
    redis.on('error', () => {})
    try {
      await redis.connect()
      return redis
    } catch {
      redis.disconnect()
      return null
    }
  }

  private throughRedis(redis: Redis, lost: 'unknown' | 'interrupted'): Pipelining {
    return calls =>
      calls.map(call => {
        const [name, ...args] = wordsOf(call, this.random)
        return redis.call(name!, ...args).then(done, (error: Error) => ({
          kind: error.message === 'Connection is closed.' ? lost : 'unknown',
        }))
      })
  }

  private readonly throughClient: Pipelining = calls => {
    const pipeline = this.client.pipeline()
    for (const { f, key, args } of calls)
      if (f === 'set') pipeline.set(key, args[0]!)
      else pipeline[f](key)
    const settled: Promise<PromiseSettledResult<unknown>[]> = pipeline.settle()
    return calls.map(async (_, i): Promise<PipelinedOutcome> => {
      const result = (await settled)[i]!
      if (result.status === 'fulfilled') return done(result.value)
      return { kind: (result.reason as CallError).outcome === 'refused' ? 'rejected' : 'unknown' }
    })
  }
}

const done = (reply: unknown): PipelinedOutcome => ({
  kind: 'done',
  result: reply === null ? null : String(reply),
})
