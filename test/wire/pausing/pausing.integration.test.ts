/**
 * Pausing never changes what a client sees. Impolite clients of every protocol call real nodes over real sockets, once while the nodes
 * pause at every chance and once while they never do. Both runs must satisfy the same model (model.ts), on open
 * nodes and on secured ones.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectTcp } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import { Prng } from '../../../src/base/lib/prng.ts'
import { turnLimits } from '../../../src/base/lib/turn-budget.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { pauseLimits } from '../../../src/cluster/node/pauses.ts'
import { shortRunLimits } from '../../../src/core/commands/scripts/supervision.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { shareLimits } from '../../../src/wire/shared/fair-shares.ts'
import { lookAheadLimits } from '../../../src/wire/shared/look-ahead.ts'
import { freePort } from '../../support/cluster-node.ts'
import { isFull, scale } from '../../support/scale.ts'
import { Secured } from '../../support/secured.ts'
import { type Call, keyOf, Script, type Space, wordsOf } from './model.ts'
import { longitudeOf, type Protocol, protocols } from './protocols.ts'

const firstSeed = Number(process.env.TEST_SEED || 1)
const patienceMs = 60_000

const defaults = [turnLimits, shareLimits, lookAheadLimits, shortRunLimits, pauseLimits].map(
  each => [each, { ...each }] as const,
)

const budgets = {
  always() {
    Object.assign(turnLimits, { ms: 0, relaxedMs: 0, owedMsMax: 0 })
    Object.assign(shareLimits, { windowMsMin: 5, windowMsMax: 5 })
    Object.assign(lookAheadLimits, { requestsMin: 0 })
    Object.assign(shortRunLimits, { steps: 0 })
  },
  never() {
    Object.assign(turnLimits, { ms: 1e6, relaxedMs: 1e6 })
    Object.assign(shareLimits, { windowMsMin: 1e6 })
    Object.assign(lookAheadLimits, { requestBytesMax: 0 })
    Object.assign(shortRunLimits, { ms: 1e6, fewStepsMs: 1e6, steps: 1e12 })
  },
} as const

/** What a client does after it has sent its last burst. */
const endings = ['reads', 'closes its sending side', 'closes', 'resets'] as const

interface Player {
  readonly protocol: Protocol
  readonly script: Script
  readonly ending: (typeof endings)[number]
  readonly readsSlowly: boolean
}

/** In a small run, the open and the secured nodes each get half of the endings of every protocol. */
function playersOf(seed: number, prefix: string, isSecured: boolean): Player[] {
  const random = new Prng(seed)
  const roles = protocols.flatMap((protocol, i) =>
    endings
      .filter((_, j) => isFull || (i + j) % 2 === Number(isSecured))
      .map(ending => ({ protocol, ending })),
  )
  const spacesOf = (index: number) => [`${prefix}c${index}a`, `${prefix}c${index}b`]
  // Concurrent writes to a space would have no one order of prefixes.
  const observed = roles.flatMap(({ protocol }, i) =>
    protocol.store === 'keys' && protocol.isOrdered ? [i] : [],
  )
  return roles.map((role, index) => {
    const others = observed.filter(each => each !== index).flatMap(spacesOf)
    const script = new Script(random, spacesOf(index), others, role.protocol)
    return { ...role, script, readsSlowly: random.below(3) === 0 }
  })
}

async function eventually(isTrue: () => boolean | Promise<boolean>): Promise<boolean> {
  for (let waitedMs = 0, ms = 5; waitedMs < patienceMs; waitedMs += ms, ms *= 1.3, await sleep(ms))
    if (await isTrue()) return true
  return false
}

const describeCall = (call: Call) => wordsOf(call).join(' ').slice(0, 60)

describe('impolite clients of open nodes', () => suite(false))
describe('impolite clients of secured nodes', () => suite(true))

function suite(isSecured: boolean): void {
  let secured: Secured | null
  let cluster: Cluster
  let client: Client
  let loggerheadPort: number

  before(async () => {
    // The nodes share this thread with their clients, and must not take its stalls for a pause of their own.
    Object.assign(pauseLimits, { pauseMsMin: Number.POSITIVE_INFINITY })
    loggerheadPort = await freePort()
    const settings: Record<string, string> = {
      loggerhead_write_port: `${loggerheadPort}`,
      message_timeout: '30s',
    }
    secured = isSecured ? new Secured() : null
    cluster = await (secured?.startCluster({ nodes: 1, settings }) ?? startCluster({ nodes: 1, settings }))
    // Each shard of two nodes has one voter, so half of the calls are forwarded, and no election can fail one.
    delete settings.loggerhead_write_port
    await cluster.add()
    await cluster.balanced()
    client = await connect({ addresses: cluster.addresses, timeout: patienceMs, ...secured?.login })
  })
  after(async () => {
    try {
      await client.close()
      await cluster.stop()
    } finally {
      for (const [limits, values] of defaults) Object.assign(limits, values)
    }
  })

  /** Returns what the client has seen that the model does not allow. */
  async function play(
    { protocol, script, ending, readsSlowly }: Player,
    all: readonly Player[],
  ): Promise<string[]> {
    const port = protocol.store === 'objects' ? loggerheadPort : Number(cluster.addresses[0]!.split(':')[1])
    const tcp = connectTcp({ host: '127.0.0.1', port, allowHalfOpen: true, noDelay: true })
    await once(tcp, 'connect')
    const socket =
      secured === null ? tcp : connectTls({ socket: tcp, ...secured.socketOptions(protocol.identity) })
    if (socket !== tcp) await once(socket, 'secureConnect')
    socket.on('error', () => {})
    const replies = new Map<Call, readonly string[]>()
    const send = protocol.open(socket, (call, words) => replies.set(call, words), secured)
    if (readsSlowly) socket.on('data', () => setTimeout(() => socket.resume(), 5) && socket.pause())
    const faults: string[] = []
    for (const burst of script.bursts) {
      await send(burst)
      const isLast = burst === script.bursts.at(-1)
      if (isLast && ending === 'closes its sending side') socket.end()
      else if (isLast && ending !== 'reads') break
      const isComplete = () => burst.every(call => replies.has(call))
      await eventually(() => isComplete() || socket.readableEnded || socket.destroyed)
      if (!isComplete()) faults.push(`${burst.filter(call => !replies.has(call)).length} calls got no reply`)
    }
    if (ending === 'resets') tcp.resetAndDestroy()
    else socket.destroy()
    for (const [call, words] of replies) {
      const expected = script.replies.get(call)
      const owner = all.find(each => each.script.spaces.has(call.space))!
      if (expected === undefined ? owner.script.explains(call, words) : isDeepStrictEqual(words, expected))
        continue
      const rule = expected === undefined ? 'which no moment explains' : `instead of ${expected.slice(0, 3)}`
      faults.push(
        `${describeCall(call)} returned ${words.length} words (${words.slice(0, 3)}) ${rule}`.slice(0, 400),
      )
    }
    return faults
  }

  async function isStored({ store }: Protocol, name: string, { strings, lists }: Space): Promise<boolean> {
    const items = lists.get('list') ?? []
    if (store === 'records') {
      const values: unknown[] = []
      for await (const { value } of client.consume(name)) values.push(String(value))
      return isDeepStrictEqual(values, items)
    }
    if (store === 'objects') {
      const found = await Promise.all([...strings.keys()].map(id => client.geo.get(name, id)))
      return isDeepStrictEqual(
        found.map(each => each?.longitude),
        [...strings.values()].map(longitudeOf),
      )
    }
    const keys = [...strings.keys()].map(each => keyOf(name, each))
    const values = keys.length === 0 ? [] : await client.run('MGET', ...keys)
    const list = await client.run('LRANGE', keyOf(name, 'list'), '0', '-1')
    return isDeepStrictEqual([values, list], [[...strings.values()], items])
  }

  /** Starts to watch a space. The result tells whether the watch has reported the values of all writes, in order. */
  async function watch(space: string, script: Script): Promise<() => Promise<boolean>> {
    const watcher = client.watch({ prefix: keyOf(space, 's') })
    await watcher.ready()
    const seen: string[] = []
    const reading = (async () => {
      for await (const { kind, key, value } of watcher)
        if (kind === 'set') seen.push(`${key} ${value?.slice(0, 9)}`)
    })().catch(error => seen.push(String(error)))
    const puts = script.bursts
      .flat()
      .flatMap(call => (call.kind === 'put' && call.space === space && call.name[0] === 's' ? [call] : []))
    return async () => {
      await eventually(() => seen.length >= puts.length)
      await watcher.close()
      await reading
      // A large value is left out of its event.
      const isSame = (line: string, i: number) =>
        [puts[i]!.value.slice(0, 9), 'undefined'].some(
          value => line === `${keyOf(space, puts[i]!.name)} ${value}`,
        )
      return seen.length === puts.length && seen.every(isSame)
    }
  }

  async function faultsOf(player: Player, all: readonly Player[]): Promise<string[]> {
    const { protocol, script, ending } = player
    const [first] = script.spaces.keys()
    const isWatched = protocol.store === 'keys' && protocol.isOrdered
    const hasSeenAll = isWatched ? await watch(first!, script) : async () => true
    const faults = await play(player, all)
    const areStored = async () =>
      (await Promise.all([...script.spaces].map(each => isStored(protocol, ...each)))).every(Boolean)
    const [isComplete, isWatchComplete] = await Promise.all([eventually(areStored), hasSeenAll()])
    if (!isComplete) faults.push('its writes were lost or reordered')
    if (!isWatchComplete) faults.push('a watch has missed or reordered its writes')
    return faults.slice(0, 3).map(fault => `a client of ${protocol.name} that ${ending}: ${fault}`)
  }

  for (let seed = firstSeed; seed < firstSeed + scale(1, 20); seed++)
    for (const [name, apply] of Object.entries(budgets))
      it(`see what the model allows if the nodes ${name} pause (TEST_SEED=${seed})`, async () => {
        const players = playersOf(seed, `${name}${seed}`, isSecured)
        const topics = players.flatMap(({ protocol, script }) =>
          protocol.store === 'records' ? [...script.spaces.keys()] : [],
        )
        for (const topic of topics) await client.streams.create(topic, { partitions: 1 })
        apply()
        const faults = await Promise.all(players.map(player => faultsOf(player, players)))
        assert.deepEqual(faults.flat(), [])
      })
}
