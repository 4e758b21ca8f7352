/**
 * Transactions across shards beside plain writes, and multi-key commands with and without them. All cases go through the
 * TypeScript client, with its sessions and retries, in a closed loop.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import { Latencies } from '../../../../src/tools/bench/latencies.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import type { Latency } from '../../../../src/tools/bench/shared/ports.ts'
import { spaceNeeded } from './disk-space.ts'
import { cellText } from './markdown.ts'
import type { Context, Suite } from './suite.ts'

const shardCount = 64
const accounts = Array.from({ length: 10_000 }, (_, i) => `account:${i}`)
const shards = accounts.map(account => shardOfSlot(slotOf(Buffer.from(account)), shardCount))
const openedAtOnce = 1_000
const busyClients = 64
const hotClients = 30
const multiKeys = 10
const multiClients = 16
/** The last feature level without transactions across shards. */
const levelBefore = 3
const targets = { rate: 0.25, latency: 2.5 }
/** A new cluster runs slowly until its code is compiled, so it first runs each kind of call for this many warm-ups. */
const firstWarmUps = 15
/** The pause between the calls of a paced client. It outlasts the last step of a transaction, which follows its reply. */
const pacedMs = 10

interface Measured {
  readonly name: string
  readonly clients: number
  readonly operationsPerSecond: number
  readonly latencyMs: Latency
  /** The operations that the least and the most successful client completed. */
  readonly min: number
  readonly max: number
}

type Operation = (client: Client) => Promise<unknown>
type Case = readonly [name: string, clients: number, operation: Operation, pauseMs?: number]

const random = new Prng(1)
const anyAccount = () => accounts[random.below(accounts.length)]!
const tenAccounts = () => Array.from({ length: multiKeys }, anyAccount) as [string, ...string[]]

function accountsInTwoShards(): [string, string] {
  for (;;) {
    const [from, to] = [random.below(accounts.length), random.below(accounts.length)]
    if (shards[from] !== shards[to]) return [accounts[from]!, accounts[to]!]
  }
}

const hotPair = accountsInTwoShards()
const hotAccounts = (): [string, string] => (random.next() < 0.5 ? hotPair : [hotPair[1], hotPair[0]])

const transferBetween =
  (choose: () => [string, string]): Operation =>
  client => {
    const [from, to] = choose()
    return client.atomic([
      ['DECRBY', from, 1],
      ['INCRBY', to, 1],
    ])
  }

const set: Operation = client => client.set(anyAccount(), 100)
const transfer = transferBetween(accountsInTwoShards)
const mset: Operation = client => client.mset(Object.fromEntries(tenAccounts().map(key => [key, 100])))
const mget: Operation = client => client.mget(...tenAccounts())

const multiKeyCases = (when: string): Case[] => [
  [`MSET of ${multiKeys} keys, ${when}`, multiClients, mset],
  [`MGET of ${multiKeys} keys, ${when}`, multiClients, mget],
]

export const transactions: Suite = {
  name: 'transactions',
  summary: 'Transfers across two shards compared with SET; hot accounts; MSET and MGET',
  spaceNeeded: () => spaceNeeded(3),
  async run(context) {
    const after = await measureAll(
      context,
      [],
      [transfer, set],
      [
        ['SET', busyClients, set],
        ['transfer', busyClients, transfer],
        ['SET', 1, set],
        ['transfer', 1, transfer],
        [`SET, ${pacedMs} ms apart`, 1, set, pacedMs],
        [`transfer, ${pacedMs} ms apart`, 1, transfer, pacedMs],
        ['transfer, the same two accounts', hotClients, transferBetween(hotAccounts)],
        ...multiKeyCases('atomic'),
      ],
    )
    const flags = ['--feature-level-max', String(levelBefore)]
    const before = await measureAll(
      context,
      flags,
      [mset],
      multiKeyCases(`per shard (feature level ${levelBefore})`),
    )
    const data = [...after, ...before]
    // Each case of SET is followed by the same case of transfers.
    const ratio = (at: number, of: (each: Measured) => number) =>
      cellText(of(after[at + 1]!) / of(after[at]!))
    const rate = ratio(0, each => each.operationsPerSecond)
    const latency = (at: number) => ratio(at, each => each.latencyMs.p50)
    const hot = after.find(({ clients }) => clients === hotClients)!
    return {
      tables: [
        {
          caption: `3 nodes, ${shardCount} shards, ${cellText(accounts.length)} accounts, TypeScript client, closed loop; medians of ${context.options.rounds} rounds`,
          head: ['operation', 'clients', 'ops/s', 'p50 ms', 'p99', 'max'],
          rows: data.map(({ name, clients, operationsPerSecond, latencyMs: { p50, p99, max } }) => [
            ...[name, clients, operationsPerSecond],
            ...[p50, p99, max],
          ]),
        },
      ],
      charts: [],
      notes: [
        `With ${busyClients} clients, transfers reach ${rate} × the rate of SET (target: at least ${targets.rate}). ` +
          `With one client, their median latency is ${latency(2)} × that of SET, and ${latency(4)} × with a pause ` +
          `between calls (target: at most ${targets.latency}).`,
        `On the same two accounts, each of the ${hotClients} clients completed ${hot.min} to ${hot.max} transfers.`,
      ],
      missing: hot.min === 0 ? ['progress on two accounts: a client completed no transfer'] : [],
      data,
    }
  },
}

/** Measures the cases on a new cluster. A failed call fails the suite. */
async function measureAll(
  { program, signal, print, options }: Context,
  flags: readonly string[],
  warmUps: readonly Operation[],
  cases: readonly Case[],
): Promise<Measured[]> {
  print(`3 nodes with ${shardCount} shards start ${flags.join(' ')}`)
  const cluster = await OwnCluster.start({ program, nodes: 3, shardCount, flags, signal })
  let connected: Client | null = null
  try {
    connected = await connect({ addresses: cluster.nodes.map(({ address }) => address), timeout: '30s' })
    const client = connected.with({ signal })
    for (let at = 0; at < accounts.length; at += openedAtOnce)
      await client.mset(Object.fromEntries(accounts.slice(at, at + openedAtOnce).map(key => [key, 100])))
    for (const operation of warmUps)
      await measure(client, ['', busyClients, operation], firstWarmUps * options.warmUpMs, 0)
    const results = cases.map((): Measured[] => [])
    for (let round = 1; round <= options.rounds; round++)
      for (const [i, each] of cases.entries()) {
        print(`round ${round}, ${each[0]}, ${each[1]} in flight`)
        results[i]!.push(await measure(client, each, options.warmUpMs / 2, options.durationMs))
      }
    return results.map(medianOf)
  } finally {
    await connected?.destroy()
    await cluster.stop()
  }
}

function medianOf(rounds: readonly Measured[]): Measured {
  const of = (value: (round: Measured) => number) => median(rounds.map(value))!
  const first = rounds[0]!
  return {
    ...first,
    operationsPerSecond: of(round => round.operationsPerSecond),
    latencyMs: {
      ...first.latencyMs,
      p50: of(round => round.latencyMs.p50),
      p99: of(round => round.latencyMs.p99),
      max: of(round => round.latencyMs.max),
    },
    min: Math.min(...rounds.map(round => round.min)),
    max: Math.max(...rounds.map(round => round.max)),
  }
}

/** The rate counts the operations that end in the window, and the latency those that start in it. */
async function measure(
  client: Client,
  [name, clients, operation, pauseMs = 0]: Case,
  warmUpMs: number,
  durationMs: number,
): Promise<Measured> {
  const latencies = new Latencies()
  const fromMs = performance.now() + warmUpMs
  const untilMs = fromMs + durationMs
  const loop = async () => {
    let completed = 0
    for (let startMs = performance.now(); startMs < untilMs; ) {
      await operation(client)
      const endMs = performance.now()
      if (startMs >= fromMs) latencies.add(endMs - startMs)
      if (endMs >= fromMs && endMs < untilMs) completed++
      if (pauseMs > 0) await sleep(pauseMs)
      startMs = performance.now()
    }
    return completed
  }
  const counts = await Promise.all(Array.from({ length: clients }, loop))
  return {
    name,
    clients,
    operationsPerSecond: (1_000 * counts.reduce((sum, count) => sum + count)) / durationMs,
    latencyMs: latencies.summary(),
    min: Math.min(...counts),
    max: Math.max(...counts),
  }
}
