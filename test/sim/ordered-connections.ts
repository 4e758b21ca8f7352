/** Connections that pipeline calls on keys of several shards through a `TotalOrder`, as those of a main port do. */
import { hasCode } from '../../src/base/errors.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { type CallResult, plainCall } from '../../src/cluster/node/ports.ts'
import { CallOrder } from '../../src/cluster/node/routing/call-order.ts'
import { failureOf } from '../../src/cluster/node/routing/call-outcome.ts'
import { TotalOrder } from '../../src/cluster/node/total-order/total-order.ts'
import {
  type PipelinedOutcome,
  type Pipelining,
  runRound,
  wordsOf,
} from '../linearizability/pipelined-round.ts'
import { type Client, Session, textOf } from './client.ts'
import type { SimCluster } from './sim-cluster.ts'

const connectionsPerRound = 3
const timeoutMsMax = 2_000
/** How often a connection checks whether its node has died, whose promises then never settle. */
const pollMs = 100

export class OrderedConnections {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private rounds = 0

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
  }

  async act(client: Client): Promise<void> {
    // Rounds that shared a session would renew it under each other.
    const session = new Session(this.cluster, 0)
    const connections = Array.from({ length: connectionsPerRound }, () => this.open(client, session))
    const reader: Pipelining = calls =>
      calls.map(async ({ key }): Promise<PipelinedOutcome> => {
        const outcome = await client.read('GET', [key])
        return outcome.kind === 'done' ? { kind: 'done', result: outcome.text } : { kind: 'rejected' }
      })
    const { violation } = await runRound(`ordered${++this.rounds}`, client.random, connections, reader)
    if (violation !== null) this.violated(violation)
  }

  private open({ random }: Client, session: Session): Pipelining {
    const { machines, world } = this.cluster
    const machine = machines[random.below(machines.length)]!
    const { node } = machine
    const pause = (ms: number) => new Promise<void>(resolve => world.at(ms, resolve))
    const takeSequence = () => {
      const use = session.start()
      return {
        ...use,
        id: Buffer.from(use.id),
        ackedBelow: () => use.ackedBelow,
        settle: () => session.end(use),
      }
    }
    // A short timeout can end a batch at any step, also while it commits.
    const timeoutMs = random.next() < 0.3 ? Math.ceil(timeoutMsMax ** random.next()) : timeoutMsMax
    const order = new CallOrder()
    const totalOrder = new TotalOrder({ takeSequence, isBackedUp: () => false })
    const submit = (words: readonly string[]) =>
      new Promise<PipelinedOutcome>(resolve => {
        const [name, ...args] = words
        const use = name === 'GET' ? null : session.start()
        let hasEnded = false
        const receive = (outcome: CallResult | Error) => {
          hasEnded = true
          if (use !== null) session.end(use)
          if (!(outcome instanceof Error)) return resolve({ kind: 'done', result: textOf(outcome.reply) })
          if (!hasCode(outcome)) this.violated(`${words.join(' ')}: ${outcome.stack}`)
          resolve({ kind: failureOf(outcome).status === 'unknown' ? 'unknown' : 'rejected' })
        }
        const poll = () => {
          if (machine.node !== node) resolve({ kind: 'interrupted' })
          else if (!hasEnded) world.at(pollMs, poll)
        }
        world.at(pollMs, poll)
        const call = plainCall(name!, args.map(fromUtf8), timeoutMs, use)
        node!.submit(
          { ...call, order, totalOrder, isSessionOwn: use === null ? undefined : true },
          { receive },
        )
      })
    return calls => {
      // Some calls arrive while the earlier ones run.
      let arrived: Promise<unknown> = pause(5 * random.next())
      let isOpen = true
      return calls.map(call => {
        const words = wordsOf(call, random)
        const pauseMs = random.next() < 0.3 ? 20 * random.next() ** 3 : null
        if (pauseMs !== null) arrived = arrived.then(() => pause(pauseMs))
        return arrived.then(() => {
          isOpen &&= node !== null && machine.node === node && !machine.clock.isPaused
          return isOpen ? submit(words) : ({ kind: 'rejected' } as const)
        })
      })
    }
  }
}
