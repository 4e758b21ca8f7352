/**
 * A connection that pipelines reads, writes, scripts and transactions on one key, as Redis clients do. The node retries them
 * under their session, if they have one. The replies must be those of a sequential run: acknowledged writes are applied once
 * and in order, and rejected ones never. A call sees every earlier write and no later one, also while the key is locked.
 */

import { hasCode } from '../../src/base/errors.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import { type CallResult, execute, plainCall } from '../../src/cluster/node/ports.ts'
import { CallOrder } from '../../src/cluster/node/routing/call-order.ts'
import { failureOf } from '../../src/cluster/node/routing/call-outcome.ts'
import { entryLimits } from '../../src/cluster/shard/writes/entry-writer.ts'
import { atomicArgs, repliesOf } from '../../src/core/commands/server/atomic.ts'
import { type Client, textOf } from './client.ts'
import type { SimCluster } from './sim-cluster.ts'

/** Each write appends its position as one digit. */
const callsMax = 10
const timeoutMs = 2_000
/**
 * Some writes are large, so that when capacity is short one is rejected although the next would fit. They also need an
 * entry of their own.
 */
const padding = '.'.repeat(entryLimits.smallBytesMax)

interface Kind {
  readonly writes: boolean
  /** Whether the reply is the value, after the call's own write. */
  readonly reads: boolean
  readonly hasSession: boolean
  readonly words: (key: string, text: string) => readonly string[]
}

const read = { writes: false, reads: true, hasSession: false }
const write = { writes: true, reads: false, hasSession: true }
const getScript = "return redis.call('get', KEYS[1])"
const anyScript = 'return redis.call(unpack(ARGV))'
const get: Kind = { ...read, words: key => ['GET', key] }
const append: Kind = { ...write, words: (key, text) => ['APPEND', key, text] }
const kinds: readonly Kind[] = [
  get,
  append,
  { ...read, words: key => ['EVAL_RO', getScript, '1', key] },
  { ...read, hasSession: true, words: key => ['EVAL', getScript, '1', key] },
  {
    ...write,
    words: (key, text) => ['EVAL', "return redis.call('append', KEYS[1], ARGV[1])", '1', key, text],
  },
  { ...write, words: (key, text) => ['EVAL', anyScript, '1', key, 'APPEND', key, text] },
  {
    ...write,
    reads: true,
    words: (key, text) => ['KEY.EXEC', key, 'APPEND', '2', key, text, 'GET', '1', key],
  },
]

interface Sent {
  readonly kind: Kind
  outcome: 'done' | 'rejected' | 'unknown'
  /** Null if the reply does not have the value. */
  text: string | null
}

function valueIn({ reads, writes }: Kind, { reply }: CallResult): string | null {
  if (!reads) return null
  // A session stores a plain success instead of the long replies of a transaction.
  const last = writes ? repliesOf(reply).at(-1)! : reply
  return last.kind === 'success' ? null : (textOf(last) ?? '')
}

/** Returns the kinds that a connection chooses from: mostly plain writes, plain writes and reads, or all. */
function mixOf(random: Prng): readonly Kind[] {
  return [[get, ...new Array<Kind>(5).fill(append)], [get, append], kinds, kinds][random.below(4)]!
}

export class Pipelines {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private count = 0

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
  }

  async act(client: Client): Promise<void> {
    const key = `pipeline${++this.count}`
    const sent = await this.send(client, key)
    if (sent.length === 0) return
    for (const [index, { text }] of sent.entries())
      if (text !== null) this.check(key, text, sent.slice(0, index + 1))
    const last = await client.read('GET', [key])
    if (last.kind === 'done') this.check(key, last.text ?? '', sent)
    await client.write('DEL', [key])
  }

  private async send({ random, session: own }: Client, key: string): Promise<readonly Sent[]> {
    const { machines, world } = this.cluster
    const machine = machines[random.below(machines.length)]!
    const { node } = machine
    if (node === null || own === null) return []
    const pause = (ms: number) => new Promise<void>(resolve => world.at(ms, resolve))
    const order = new CallOrder()
    const mix = mixOf(random)
    // A gRPC stream needs no session.
    const session = random.next() < 0.15 ? null : own
    const sent: Sent[] = []
    const responses: Promise<void>[] = []
    const count = 2 + random.below(callsMax - 1)
    for (let index = 0; index < count && machine.node === node && !machine.clock.isPaused; index++) {
      if (random.next() < 0.05) this.lock(node, key)
      const kind = mix[random.below(mix.length)]!
      const each: Sent = { kind, outcome: 'unknown', text: null }
      const use = kind.hasSession ? (session?.start() ?? null) : null
      const [name, ...args] = kind.words(key, `${index}${random.next() < 0.1 ? padding : ''}`)
      const response = execute(node, {
        ...plainCall(name!, args.map(fromUtf8), timeoutMs, use),
        order,
        isSessionOwn: use === null ? undefined : true,
      }).then(
        result => Object.assign(each, { outcome: 'done', text: valueIn(kind, result) }),
        (error: Error) => {
          if (!hasCode(error)) this.violated(`${key}: ${error.stack}`)
          else if (failureOf(error).status !== 'unknown') each.outcome = 'rejected'
        },
      )
      responses.push(
        response.then(() => (use !== null && each.outcome !== 'unknown' ? own.end(use) : undefined)),
      )
      sent.push(each)
      if (random.next() < 0.2) await pause(200 * random.next() ** 4)
    }
    // A process that dies never settles its promises.
    await Promise.race([Promise.all(responses), pause(timeoutMs + 50)])
    if (sent.some(({ kind, outcome }) => kind.hasSession && outcome === 'unknown')) session?.renew()
    // Copies the current state, because a later response says nothing about what is read before it.
    return sent.map(each => ({ ...each }))
  }

  /** Another client starts a transaction that changes nothing. If its keys are in two shards, it locks one of them. */
  private lock(node: Node, key: string): void {
    const keys = [key, `${key}-other`].map(fromUtf8)
    const operations = keys.map(each => ({ command: 'PERSIST', args: [each] }))
    execute(node, plainCall('KEY.EXEC', atomicArgs(keys[0]!, operations), timeoutMs)).catch(() => {})
  }

  /** Checks `text`, which was read after these calls. */
  private check(key: string, text: string, before: readonly Sent[]): void {
    const positions = [...text.replaceAll('.', '')].map(Number)
    const certain = positions.filter(index => before[index]?.outcome !== 'unknown')
    const done = before.flatMap(({ kind, outcome }, index) =>
      kind.writes && outcome === 'done' ? [index] : [],
    )
    if (new Set(positions).size === positions.length && certain.join() === done.join()) return
    const calls = before.map(({ kind, outcome }, index) => `${index} ${kind.words('', '')[0]} ${outcome}`)
    this.violated(`${key} has the writes ${positions.join(' ')} behind ${calls.join(', ')}`)
  }
}
