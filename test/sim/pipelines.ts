/**
 * A connection that pipelines calls on one key, as Redis clients do. The node retries them under their session.
 * Acknowledged writes must be applied once and in order, and rejected ones never. A read must see every earlier write
 * and no later one. Every third connection sends its calls as scripts.
 */
import { hasCode } from '../../src/errors.ts'
import { fromUtf8 } from '../../src/lib/bytes.ts'
import type { Node } from '../../src/node/node.ts'
import { type Call, type CallResult, plainCall } from '../../src/node/ports.ts'
import { CallOrder } from '../../src/node/routing/call-order.ts'
import { failureOf } from '../../src/node/routing/call-outcome.ts'
import { entryLimits } from '../../src/shard/writes/entry-writer.ts'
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

interface Sent {
  readonly isRead: boolean
  outcome: 'done' | 'rejected' | 'unknown'
  text: string
}

/** Starts a call as a Redis connection does. */
function submit(node: Node, call: Call): Promise<CallResult> {
  return new Promise((resolve, reject) => {
    const receive = (outcome: CallResult | Error) =>
      outcome instanceof Error ? reject(outcome) : resolve(outcome)
    if (!node.submit(call, { receive })) node.execute(call).then(resolve, reject)
  })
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
    for (const [index, { isRead, outcome, text }] of sent.entries())
      if (isRead && outcome === 'done') this.check(key, text, sent.slice(0, index))
    const last = await client.read('GET', [key])
    if (last.kind === 'done') this.check(key, last.text ?? '', sent)
    await client.write('DEL', [key])
  }

  private async send({ random, session }: Client, key: string): Promise<readonly Sent[]> {
    const { machines, world } = this.cluster
    const machine = machines[random.below(machines.length)]!
    const { node } = machine
    if (node === null || session === null) return []
    const pause = (ms: number) => new Promise<void>(resolve => world.at(ms, resolve))
    const order = new CallOrder()
    const isScripted = this.count % 3 === 0
    const sent: Sent[] = []
    const responses: Promise<void>[] = []
    const count = 2 + random.below(callsMax - 1)
    for (let index = 0; index < count && machine.node === node && !machine.clock.isPaused; index++) {
      const each: Sent = { isRead: random.next() < 0.15, outcome: 'unknown', text: '' }
      const use = each.isRead && !isScripted ? null : session.start()
      const args = each.isRead ? [key] : [key, `${index}${random.next() < 0.1 ? padding : ''}`]
      const words = [each.isRead ? 'GET' : 'APPEND', ...args]
      const [name, ...rest] = isScripted
        ? ['EVAL', 'return redis.call(unpack(ARGV))', '1', key, ...words]
        : words
      const call = plainCall(name!, rest.map(fromUtf8), timeoutMs)
      const response = submit(node, {
        ...call,
        session: use,
        order,
        isSessionOwn: isScripted || undefined,
      }).then(
        ({ reply }) => Object.assign(each, { outcome: 'done', text: textOf(reply) ?? '' }),
        (error: Error) => {
          if (!hasCode(error)) this.violated(`${key}: ${error.stack}`)
          else if (failureOf(error).status !== 'unknown') each.outcome = 'rejected'
        },
      )
      responses.push(
        response.then(() => (use !== null && each.outcome !== 'unknown' ? session.end(use) : undefined)),
      )
      sent.push(each)
      if (random.next() < 0.2) await pause(200 * random.next() ** 4)
    }
    // A process that dies never settles its promises.
    await Promise.race([Promise.all(responses), pause(timeoutMs + 50)])
    if (sent.some(({ isRead, outcome }) => (isScripted || !isRead) && outcome === 'unknown')) session.renew()
    // Copies the current state, because a later response says nothing about what is read before it.
    return sent.map(each => ({ ...each }))
  }

  /** Checks `text`, which was read after these calls. */
  private check(key: string, text: string, before: readonly Sent[]): void {
    const positions = [...text.replaceAll('.', '')].map(Number)
    const certain = positions.filter(index => before[index]?.outcome !== 'unknown')
    const done = before.flatMap(({ isRead, outcome }, index) =>
      !isRead && outcome === 'done' ? [index] : [],
    )
    if (new Set(positions).size === positions.length && certain.join() === done.join()) return
    const calls = before.map(({ isRead, outcome }, index) => `${index} ${isRead ? 'read' : outcome}`)
    this.violated(`${key} has the writes ${positions.join(' ')} behind ${calls.join(', ')}`)
  }
}
