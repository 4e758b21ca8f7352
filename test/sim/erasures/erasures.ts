/** Flushes and restores beside single writes, transactions across shards and guards on the same keys. model.ts has the rules. */

import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { atomicArgs, repliesOf } from '../../../src/core/commands/server/atomic.ts'
import { reportedKeysMax } from '../../../src/core/keyspace/keyspace.ts'
import { type Argument, type CallCounters, Client, inDatabase, type Outcome, textOf } from '../client.ts'
import type { Mix } from '../mix.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { oneOf, valuesOf } from '../transactions/calls.ts'
import { ErasureModel, type Write } from './model.ts'
import { restoreLists } from './restores.ts'

/** No other workload uses it. */
const ownDatabase = 12
const tags = ['{e0}', '{e1}', '{e2}', '{e3}']
/** The model follows the keys that match `followed`. */
const lists = tags.map(tag => `${tag}list.0`)
const followed = '{e?}*.0'
/** A shard with more than `reportedKeysMax` keys is flushed by one write, and swept later. */
const fills = 3
const keysPerFill = Math.ceil(reportedKeysMax / fills) + 1
/** The limits per run. These actions cost more than others. */
const flushesMax = 6
const restoresMax = 5
const leasesMax = 3
/** No clock of a run gets this far. */
const farFutureMs = 2 ** 45
/** A restore takes less time to propose its image. */
const lockedMs = 1_200
const flushingScript = "redis.call('rpush', KEYS[1], ARGV[1]) redis.call('flushdb')"

export class Erasures {
  private readonly cluster: SimCluster
  private readonly mix: Mix
  private readonly kind: Mix['erasures']
  private readonly database: number
  private readonly violated: (text: string) => void
  private readonly model: ErasureModel
  /** It has no session, so it never repeats a flush that may have been applied. */
  private readonly flusher: Client
  private tokens = 0
  private flushes = 0
  private restores = 0
  private leases = 0
  private isFlushing = false
  /** A second restore would abandon the images of the first. */
  private isRestoring = false

  constructor(cluster: SimCluster, mix: Mix, counters: CallCounters, violated: (text: string) => void) {
    this.cluster = cluster
    this.mix = mix
    this.kind = mix.erasures
    this.database = this.kind === 'own database' ? ownDatabase : 0
    this.violated = violated
    this.model = new ErasureModel(violated)
    this.flusher = new Client(cluster, 'flusher', { session: null, counters, violations: cluster.violations })
  }

  async act(client: Client): Promise<void> {
    const { random } = client
    const draw = random.next()
    const mayFlush = this.kind !== 'restores' && !this.isFlushing && this.flushes < flushesMax
    if (draw < 0.05 && mayFlush) await this.flush(client)
    else if (draw < 0.09 && !this.isRestoring && this.restores < restoresMax)
      await this.restore(client, random.next() < 0.2)
    else if (draw < 0.13 && !this.isRestoring && this.leases < leasesMax) await this.restoreLease(client)
    else if (draw < 0.3) await this.push(client, [oneOf(random, lists)])
    else if (draw < 0.6) await this.push(client, this.twoLists(client))
    else if (draw < 0.85) await this.read(client, oneOf(random, lists))
    else if (draw < 0.95) await this.list(client)
    // A flushed key leaves its expiry behind.
    else
      await this.write(client, 'SET', [
        `${oneOf(random, tags)}brief`,
        '1',
        'PX',
        String(1 + random.below(900)),
      ])
  }

  /** Restores into shards that are still empty. */
  async restoreFirst(client: Client): Promise<void> {
    const isLocked = this.mix.locksRestoredKeys && this.database === 0 && this.cluster.settings.shardCount > 1
    if (!isLocked) return await this.restore(client, true)
    await this.whilePrepared(
      () => this.push(client, lists),
      () => this.restore(client, true, lists),
    )
  }

  /** Starts `work` once the transaction is prepared or has ended. Its coordinator stalls for a while. */
  private async whilePrepared(transact: () => Promise<unknown>, work: () => Promise<void>): Promise<void> {
    const { machines, coverage } = this.cluster
    const prepared = deferred<void>()
    const undo = machines.flatMap(({ node, clock }) => {
      if (node === null) return []
      const { coordinator } = node.router.transactions
      const { onStage } = coordinator
      coordinator.onStage = stage => {
        if (stage !== 'prepared' && stage !== 'committed') return onStage(stage)
        coverage.see('imageBesideLocks')
        prepared.resolve()
        return new Promise(resolve => clock.soon(lockedMs, resolve))
      }
      return () => Object.assign(coordinator, { onStage })
    })
    const transaction = transact()
    await Promise.race([prepared.promise, transaction])
    for (const each of undo) each()
    await Promise.all([transaction, work()])
  }

  private async restore(client: Client, mayLoad: boolean, keys?: readonly string[]): Promise<void> {
    const { random } = client
    this.isRestoring = true
    const number = ++this.restores
    const tokens = Array.from({ length: 1 + random.below(6) }, (_, i) => `restore${number}-${i}`)
    const write = this.model.startWrite(
      keys ?? this.twoLists(client),
      tokens,
      random.next() < 0.7 ? 'overwrite' : 'keep',
    )
    if (await restoreLists(this.cluster, client, write, { database: this.database, mayLoad }))
      write.end = this.model.now()
    this.isRestoring = false
  }

  /** Restores a key with an expiry over one that has expired, and that no sweep may have removed yet. */
  private async restoreLease(client: Client): Promise<void> {
    const { random } = client
    this.isRestoring = true
    const key = `${oneOf(random, tags)}lease${++this.leases}.0`
    const tokensOf = (kind: string) =>
      Array.from({ length: 1 + random.below(4) }, (_, i) => `${kind}${this.leases}-${i}`)
    const restore = random.next() < 0.7 ? 'keep' : 'overwrite'
    const expiredMs = await this.expire(client, key, tokensOf('old'))
    const options = { database: this.database, mayLoad: false }
    if (expiredMs !== null && random.next() < 0.3) {
      // It expires before, during or soon after its restore. Only the rules for all rows check it.
      const brief = { keys: [key], tokens: tokensOf('brief'), restore } as const
      await restoreLists(this.cluster, client, brief, {
        ...options,
        expiresAtMs: expiredMs + random.below(1_500),
      })
    } else if (expiredMs !== null) {
      // The key is missing, so the model may expect the new list under either rule.
      const write = this.model.startWrite([key], tokensOf('lease'), 'overwrite')
      if (
        await restoreLists(
          this.cluster,
          client,
          { ...write, restore },
          { ...options, expiresAtMs: farFutureMs },
        )
      ) {
        write.end = this.model.now()
        this.cluster.coverage.see('restoredOverExpired')
        await this.read(client, key)
        const expiry = await client.read(this.named('PEXPIRETIME'), [key])
        if (expiry.kind === 'done' && ![farFutureMs, -2].includes(Number(expiry.text)))
          this.violated(`${key} was restored with an expiry, but has ${expiry.text}`)
      }
    }
    this.isRestoring = false
  }

  /** Writes a list that expires at once. Returns its expiry once a read has missed it, or null after a failure. */
  private async expire(client: Client, key: string, tokens: readonly string[]): Promise<number | null> {
    const calls = [
      ['RPUSH', key, ...tokens],
      ['PEXPIRE', key, '1'],
      ['PEXPIRETIME', key],
    ]
    const operations = calls.map(([command, ...args]) => ({ command: command!, args: args.map(fromUtf8) }))
    const written = await this.write(client, 'ATOMIC', atomicArgs(fromUtf8(key), operations))
    if (written.kind !== 'done') return null
    await new Promise<void>(resolve => this.cluster.world.at(2, resolve))
    const exists = await client.read(this.named('EXISTS'), [key])
    return exists.kind === 'done' && exists.text === '0' ? Number(textOf(repliesOf(written.reply)[2]!)) : null
  }

  /** After healing, reads all keys through this client's node. */
  async finish(client: Client): Promise<void> {
    for (const key of lists)
      if (!(await this.read(client, key)))
        this.violated(`${key} cannot be read at the end: ${client.lastFailure}`)
    await this.list(client)
    if (this.kind !== 'own database') return
    const size = await client.read(this.named('DBSIZE'), [])
    const all = await client.read(this.named('KEYS'), ['*.*'])
    if (size.kind !== 'done' || all.kind !== 'done') return
    // The size also counts the brief keys and the expired leases, until they are swept.
    const others = Number(size.text) - valuesOf(all.reply).length
    if (others < 0 || others > tags.length + this.leases)
      this.violated(`DBSIZE is ${size.text}, and KEYS finds ${valuesOf(all.reply).length}`)
  }

  private twoLists({ random }: Client): string[] {
    const first = random.below(lists.length)
    return [lists[first]!, lists[(first + 1 + random.below(lists.length - 1)) % lists.length]!]
  }

  private async push(
    client: Client,
    keys: readonly string[],
    guard: readonly string[] = [],
  ): Promise<Outcome> {
    const token = `${client.name}-${++this.tokens}`
    const write = this.model.startWrite(keys, [token])
    const operations = keys.map(key => ({ command: 'RPUSH', args: [key, token].map(fromUtf8) }))
    if (guard.length > 0) operations.unshift({ command: 'KEY.GUARD', args: guard.map(fromUtf8) })
    const isSingle = operations.length === 1
    const outcome = isSingle
      ? await this.write(client, 'RPUSH', [keys[0]!, token])
      : await this.write(client, 'ATOMIC', atomicArgs(fromUtf8(keys[0]!), operations))
    this.end(write, outcome)
    if (outcome.kind !== 'done') return outcome
    const lengths = isSingle ? [outcome.reply] : repliesOf(outcome.reply).slice(-keys.length)
    for (const [i, key] of keys.entries())
      this.model.notePosition(write, key, Number(textOf(lengths[i]!)) - 1)
    return outcome
  }

  private end(write: Write, { kind }: Outcome): void {
    if (kind === 'done') write.end = Math.min(write.end, this.model.now())
    write.isRejected = kind === 'rejected'
  }

  private async read(client: Client, key: string): Promise<boolean> {
    const start = this.model.now()
    const outcome = await client.read(this.named('LRANGE'), [key, '0', '-1'])
    if (outcome.kind !== 'done') return this.checkRejection('LRANGE', outcome)
    this.model.checkTokens(key, valuesOf(outcome.reply).map(String), start)
    return true
  }

  private async list(client: Client): Promise<void> {
    const start = this.model.now()
    const outcome = await client.read(this.named('KEYS'), [followed])
    if (outcome.kind !== 'done') return void this.checkRejection('KEYS', outcome)
    const found = valuesOf(outcome.reply)
    for (const key of this.model.keys) this.model.checkExists(key, found.includes(key), start)
  }

  private async flush(client: Client): Promise<void> {
    const { random } = client
    this.isFlushing = true
    this.flushes++
    const tag = oneOf(random, tags)
    const key = lists[tags.indexOf(tag)]!
    if (random.next() < 0.7) await this.fill(client, tag)
    const guard = await this.guardOfChanged(client, key)
    const flush = this.model.startFlush()
    const command = this.kind === 'all keys' && random.next() < 0.5 ? 'FLUSHALL' : 'FLUSHDB'
    // Even a rejected flush may have emptied some shards.
    const isScripted = this.mix.flushesInScripts && this.kind === 'own database' && this.flushes % 2 === 1
    // No write of the model explains the script's token, so no read may return it.
    const outcome = isScripted
      ? await this.write(this.flusher, 'EVAL', [flushingScript, '1', key, 'flushed'])
      : await this.write(this.flusher, command, [])
    this.isFlushing = false
    if (outcome.kind !== 'done') return
    flush.end = this.model.now()
    this.cluster.coverage.see(isScripted ? 'flushedByScript' : 'flushed')
    // These come before the sweep has removed all flushed keys.
    const [pushed] = await Promise.all([
      this.push(client, [key], guard),
      this.list(client),
      this.read(client, key),
    ])
    if (guard.length > 0 && pushed.kind === 'done') this.violated(`a guard of ${key} has outlived a flush`)
  }

  /** Returns a guard that the next flush must break, because the key exists or has been created since. It is empty after a failure. */
  private async guardOfChanged(client: Client, key: string): Promise<string[]> {
    const revision = await client.read(this.named('KEY.REVISION'), [key])
    if (revision.kind !== 'done') return []
    if (revision.text !== '0') return [key, revision.text!]
    const watched = await this.write(client, 'KEY.WATCH', [key])
    return watched.kind === 'done' && (await this.push(client, [key])).kind === 'done'
      ? [key, watched.text!]
      : []
  }

  private async fill(client: Client, tag: string): Promise<void> {
    for (let fill = 0; fill < fills; fill++) {
      const keys = Array.from({ length: keysPerFill }, (_, i) => `${tag}${fill}.${i}`)
      const write = this.model.startWrite(keys.slice(0, 1), ['1'])
      this.end(
        write,
        await this.write(
          client,
          'MSET',
          keys.flatMap(key => [key, '1']),
        ),
      )
    }
  }

  private async write(client: Client, command: string, args: readonly Argument[]): Promise<Outcome> {
    const outcome = await client.write(this.named(command), args)
    this.checkRejection(command, outcome)
    return outcome
  }

  private checkRejection(command: string, outcome: Outcome): false {
    const error = outcome.kind === 'rejected' ? outcome.error : null
    if (error !== null && !/^(SESSION_|CONDITION_NOT_MET|LEVEL_TOO_LOW)/.test(error.code))
      this.violated(`${command}: ${error.message}`)
    return false
  }

  private named(command: string): string {
    return inDatabase(this.database, command)
  }
}
