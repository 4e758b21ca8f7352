/**
 * Writes that the leader runs in a script thread: transactions and commands with so many arguments that they travel packed, and
 * long scripts, some of which stall their shard. Each adds one unit to both counters of a pair, or sets all keys of a family.
 * No read may see a part of one, and every acknowledged write counts once.
 */

import { shardOfDatabase } from '../../src/base/api/databases.ts'
import { shardingOf } from '../../src/base/api/slot.ts'
import { limits } from '../../src/core/keyspace/limits.ts'
import { type Client, inDatabase, itemsOf, type Outcome } from './client.ts'
import { keyIn } from './fork.ts'
import { longScript } from './long-runs.ts'
import type { SimCluster } from './sim-cluster.ts'

/** What the campaign sets, so that a large write costs little more than a small one. */
export const largeWriteLimits = { operationsMax: 60, argumentsMax: 200 }
export const shortRunSteps = 50_000

const otherDatabase = 2
const stallRate = 0.1
const stallMsMax = 1_500

interface Pair {
  readonly database: number
  readonly shard: number
  readonly keys: readonly [string, string]
  /** The units that were sent and not rejected. */
  possible: number
  acknowledged: number
}

export class LargeWrites {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private readonly pairs: readonly Pair[]
  /** A unit takes this many increments of each counter, which together exceed what one entry may hold. */
  private readonly unit = Math.floor(limits.operationsMax / 2) + 1
  private tokens = 0

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
    const { shardCount } = cluster.settings
    // The highest shard is the primary shard of every transaction that uses it.
    const locations = [
      { database: 0, shard: 0 },
      { database: 0, shard: shardCount - 1 },
      { database: otherDatabase, shard: shardOfDatabase(otherDatabase, shardingOf({ shardCount })) },
    ]
    this.pairs = locations.map(({ database, shard }, i) => {
      const prefix = `{${keyIn(shard, shardCount)}}large${i}`
      return { database, shard, keys: [`${prefix}a`, `${prefix}b`], possible: 0, acknowledged: 0 }
    })
  }

  async act(client: Client): Promise<void> {
    const pair = this.pairs[client.random.below(this.pairs.length)]!
    const draw = client.random.next()
    if (draw < 0.25) await this.add(pair, () => this.addPacked(client, pair))
    else if (draw < 0.5) await this.add(pair, () => this.addByScript(client, pair))
    else if (draw < 0.6) await this.setMany(client, pair)
    else if (draw < 0.7) await this.readMany(client, pair)
    else await this.read(client, pair, draw < 0.8)
  }

  async finish(client: Client): Promise<void> {
    for (const pair of this.pairs)
      if (pair.possible > 0 && !(await this.read(client, pair, false)))
        this.violated(`${pair.keys[0]} cannot be read at the end: ${client.lastFailure}`)
  }

  private async add(pair: Pair, write: () => Promise<Outcome>): Promise<void> {
    pair.possible++
    const outcome = await write()
    if (outcome.kind === 'done') pair.acknowledged++
    if (outcome.kind === 'rejected') pair.possible--
    this.checkRejection(outcome)
  }

  private async addPacked(client: Client, { database, keys }: Pair): Promise<Outcome> {
    const increments = keys.flatMap(key => Array(this.unit).fill(['INCRBY', '2', key, '1']).flat())
    const name = client.random.next() < 0.5 ? 'ATOMIC' : 'KEY.EXEC'
    const outcome = await client.write(inDatabase(database, name), [keys[0], ...increments])
    if (outcome.kind === 'done') this.cluster.coverage.see('writePacked')
    return outcome
  }

  private async addByScript(client: Client, { database, shard, keys }: Pair): Promise<Outcome> {
    const isStall = client.random.next() < stallRate
    if (isStall) this.cluster.longRuns.prolongNext(shard, client.random.next() * stallMsMax)
    const script = longScript("for _, key in ipairs(KEYS) do redis.call('incrby', key, ARGV[1]) end")
    const outcome = await client.write(inDatabase(database, 'EVAL'), [
      script,
      '2',
      ...keys,
      String(this.unit),
    ])
    if (isStall && outcome.kind === 'done') this.cluster.coverage.see('shardStalled')
    return outcome
  }

  private async read(client: Client, pair: Pair, isLong: boolean): Promise<boolean> {
    const { database, keys, acknowledged } = pair
    const script = longScript(
      "return table.concat({redis.call('get', KEYS[1]) or 0, redis.call('get', KEYS[2]) or 0}, ' ')",
    )
    // A write that is rejected meanwhile was not applied, and one that starts meanwhile may be.
    const outcome = await (isLong
      ? client.read(inDatabase(database, 'EVAL_RO'), [script, '2', ...keys])
      : client.read(inDatabase(database, 'MGET'), keys))
    this.checkRejection(outcome)
    if (outcome.kind !== 'done') return false
    const values = isLong ? outcome.text!.replaceAll('"', '').split(' ') : valuesIn(outcome)
    const [first = 0, second] = values.map(value => Number(value) / this.unit)
    if (first !== second || !Number.isInteger(first))
      this.violated(`${keys.join(' and ')} hold a part of a large write: ${values.join(' and ')}`)
    else if (first < acknowledged || first > pair.possible)
      this.violated(`${keys[0]} counts ${first} large writes, not from ${acknowledged} to ${pair.possible}`)
    return true
  }

  private async setMany(client: Client, { database, keys }: Pair): Promise<void> {
    const token = String(++this.tokens)
    const args = familyOf(keys[0]).flatMap(key => [key, token])
    this.checkRejection(await client.write(inDatabase(database, 'MSET'), args))
  }

  private async readMany(client: Client, { database, keys }: Pair): Promise<void> {
    const family = familyOf(keys[0])
    const outcome = await client.read(inDatabase(database, 'MGET'), [family[0]!, family.at(-1)!])
    if (outcome.kind === 'done' && new Set(valuesIn(outcome)).size > 1)
      this.violated(`${family[0]} and ${family.at(-1)} hold a part of a large MSET`)
  }

  private checkRejection(outcome: Outcome): void {
    const error = outcome.kind === 'rejected' ? outcome.error : null
    if (error !== null && !/^(SESSION_|LEVEL_TOO_LOW)/.test(error.code))
      this.violated(`a large write or its read: ${error.message}`)
  }
}

/** Enough keys to make their MSET a large write. */
const familyOf = (prefix: string) =>
  Array.from({ length: limits.argumentsMax / 2 + 1 }, (_, i) => `${prefix}:${i}`)

const valuesIn = ({ reply }: Outcome & { kind: 'done' }) => itemsOf(reply).map(({ value }) => value)
