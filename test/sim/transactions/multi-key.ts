/** Single commands with keys in different shards, and transactions on keys that are about to expire. */
import { type Client, textOf } from '../client.ts'
import { type Calls, type Operation, oneOf, valuesOf } from './calls.ts'

const namesOf = (prefix: string) => Array.from({ length: 4 }, (_, i) => `${prefix}:${i}`)
/** Written and deleted only together. */
const twins = namesOf('twin')
/** The elements only move between these lists. */
const piles = namesOf('pile')
const elements = ['a', 'b', 'c', 'd', 'e']
/** One value is only renamed between these keys. */
const spots = namesOf('spot')
/** Long enough for a sweep. */
const stallMsMax = 1_500

export class MultiKey {
  private readonly calls: Calls
  /** After an unknown outcome the initial values might appear at any time, so the run does without them. */
  private setUp: 'due' | 'unknown' | 'done' = 'due'
  private tokens = 0

  constructor(calls: Calls) {
    this.calls = calls
  }

  async act(client: Client): Promise<void> {
    const draw = client.random.next()
    const isRead = client.random.next() < 0.5
    if (this.setUp === 'due') await this.create(client)
    else if (draw < 0.25) await this.expire(client)
    else if (draw < 0.6 || this.setUp !== 'done')
      await (isRead ? this.readTwins(client) : this.writeTwins(client))
    else if (draw < 0.8) await (isRead ? this.readPiles(client) : this.move(client))
    else await (isRead ? this.readSpots(client) : this.rename(client))
  }

  async finish(client: Client): Promise<void> {
    await this.readTwins(client)
    if (this.setUp !== 'done') return
    await this.readPiles(client)
    await this.readSpots(client)
  }

  private async create(client: Client): Promise<void> {
    this.setUp = 'unknown'
    const { kind } = await this.calls.together(client, [
      ['RPUSH', piles[0]!, ...elements],
      ['SET', spots[0]!, 'token'],
    ])
    this.setUp = ({ done: 'done', rejected: 'due', unknown: 'unknown' } as const)[kind]
  }

  private async writeTwins(client: Client): Promise<void> {
    const draw = client.random.next()
    const value = String(++this.tokens)
    const pairs = twins.flatMap(key => [key, value])
    if (draw < 0.5) await this.calls.one(client, [draw < 0.3 ? 'MSET' : 'MSETNX', ...pairs])
    else await this.count(client, 'DEL', twins, [0, twins.length])
  }

  private async readTwins(client: Client): Promise<void> {
    if (client.random.next() < 0.4) return await this.count(client, 'EXISTS', twins, [0, twins.length])
    const outcome = await this.calls.one(client, ['MGET', ...twins])
    if (outcome.kind === 'done' && new Set(valuesOf(outcome.reply)).size !== 1)
      this.calls.violated(
        `MGET read half of an MSET or DEL: ${valuesOf(outcome.reply).map(String).join(' ')}`,
      )
  }

  private async move(client: Client): Promise<void> {
    const move = (): Operation => [
      'LMOVE',
      oneOf(client.random, piles),
      oneOf(client.random, piles),
      'LEFT',
      'RIGHT',
    ]
    if (client.random.next() < 0.7) await this.calls.one(client, move())
    else await this.calls.together(client, [move(), move()])
  }

  private async readPiles(client: Client): Promise<void> {
    const { kind, replies } = await this.calls.together(
      client,
      piles.map((pile): Operation => ['LRANGE', pile, '0', '-1']),
    )
    const found = replies.flatMap(valuesOf).sort().join(' ')
    if (kind === 'done' && found !== elements.join(' '))
      this.calls.violated(`the lists between which LMOVE moves ${elements.join(' ')} have: ${found}`)
  }

  private async rename(client: Client): Promise<void> {
    const [from, to] = [oneOf(client.random, spots), oneOf(client.random, spots)]
    const { kind } = await this.calls.one(client, ['RENAME', from, to], 'NO_SUCH_KEY')
    if (kind === 'done' && from !== to) this.calls.cluster.coverage.see('keyRenamed')
  }

  private readSpots(client: Client): Promise<void> {
    return this.count(client, 'EXISTS', spots, [1])
  }

  private async count(
    client: Client,
    command: string,
    keys: readonly string[],
    allowed: number[],
  ): Promise<void> {
    const outcome = await this.calls.one(client, [command, ...keys])
    if (outcome.kind !== 'done') return
    const { reply } = outcome
    const count = reply.kind === 'success' ? Number(reply.integer ?? reply.success) : Number(outcome.text)
    if (!allowed.includes(count))
      this.calls.violated(
        `${command} ${keys.join(' ')} counted ${count} keys instead of ${allowed.join(' or ')}`,
      )
  }

  /**
   * Extends a key just before it expires. The key may pass its time while the transaction is prepared, and must still end
   * up as the reply says.
   */
  private async expire(client: Client): Promise<void> {
    const key = `expiring:${++this.tokens}`
    const ttlMs = 30 + client.random.below(70)
    if ((await this.calls.one(client, ['SET', key, 'old', 'PX', String(ttlMs)])).kind !== 'done') return
    await this.calls.pause(ttlMs * client.random.next())
    if (client.random.next() < 0.4 && this.calls.database === 0)
      this.calls.coordinators.stallNextFinish(client.random.next() * stallMsMax)
    const { kind, replies } = await this.calls.together(
      client,
      [
        ['APPEND', key, 'new'],
        ['PERSIST', key],
        ...spots.map((spot): Operation => ['INCR', `${key}:${spot}`]),
      ],
      { isAtomic: false },
    )
    if (kind !== 'done') return
    const expected = textOf(replies[0]!) === '3' ? 'new' : 'oldnew'
    const after = await this.calls.one(client, ['GETDEL', key])
    if (after.kind === 'done' && after.text !== expected)
      this.calls.violated(`${key} has ${after.text}, but the reply of its transaction implies ${expected}`)
  }
}
