/**
 * Addresses that lead to the wrong node or to none, and links that fail in one direction. The limits on waits hold only for a
 * single fault, so this runs on its own cluster.
 */
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { loggedEvents } from './event-log.ts'
import { keyIn } from './fork.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const shardCount = 8
const timeoutMs = 5_000
/** Longer than gossip takes to suspect a node. */
const faultMs = 10_000

interface Scene {
  readonly cluster: SimCluster
  readonly random: Prng
  /** In random order. */
  readonly machines: readonly [SimMachine, SimMachine, SimMachine, ...SimMachine[]]
}

/** Each returns what went wrong, or null. */
export const addressFaults = {
  'two nodes exchange their IP addresses while DNS is late': async (scene: Scene) => {
    const [observer, a, b] = scene.machines
    misresolve(scene, a, b)
    misresolve(scene, b, a)
    for (const each of [a, b]) restart(scene, each)
    await pass(scene, faultMs - 1_000)
    return (
      shownAlive(observer, a) ??
      shownAlive(observer, b) ??
      (await recovery(scene)) ??
      (await missingEvent(observer, a, b))
    )
  },

  'all nodes restart, and each advertises the address of another': async (scene: Scene) => {
    const { cluster, machines } = scene
    const addresses = machines.map(({ address }) => address)
    for (const each of machines) each.crash()
    // Five nodes form two cycles, so that its own former address leads no node to all others.
    const taken = machines.length === 5 ? [1, 0, 3, 4, 2] : [1, 2, 0]
    for (const [i, each] of machines.entries()) each.moveTo(addresses[taken[i]!]!)
    for (const each of machines) void each.start()
    const startedMs = cluster.world.nowMs
    const areFound = () =>
      machines.every(({ node }) =>
        machines.every(each => node?.nodes.addressOf(each.nodeId) === each.address),
      )
    await cluster.world.run(startedMs + faultMs, areFound)
    const tookMs = Math.round(cluster.world.nowMs - startedMs)
    return tookMs > 500 ? `they found each other after ${tookMs} ms` : await recovery(scene)
  },

  'the name of a restarted node does not resolve': async (scene: Scene) => {
    const [observer, victim] = scene.machines
    misresolve(scene, victim, undefined)
    restart(scene, victim)
    await pass(scene, faultMs - 1_000)
    return shownAlive(observer, victim) ?? (await slowWrite(scene, observer, 100)) ?? (await recovery(scene))
  },

  'a new node gets the IP address of a stopped one while DNS is late': async (scene: Scene) => {
    const [observer, stopped] = scene.machines
    const added = scene.cluster.add()
    stopped.crash()
    misresolve(scene, stopped, added)
    void added.start({ seeds: [stopped.address, observer.address] })
    await pass(scene, 5_000)
    const wrong = shownAlive(observer, stopped)
    restart(scene, stopped)
    await pass(scene, faultMs - 5_000)
    return wrong ?? (await recovery(scene)) ?? (await missingEvent(observer, stopped, added))
  },

  'a new node advertises the address of a stopped one': async (scene: Scene) => {
    const [observer, stopped] = scene.machines
    const { address } = stopped
    const added = scene.cluster.add()
    stopped.crash()
    stopped.moveTo('elsewhere:1')
    added.moveTo(address)
    void added.start({ seeds: [observer.address] })
    await pass(scene, faultMs)
    if (observer.node!.nodes.addressOf(stopped.nodeId) !== null)
      return 'calls to the stopped node go to the new one'
    const wrong = shownAlive(observer, stopped) ?? (await slowWrite(scene, added, 1_000))
    restart(scene, stopped)
    return wrong ?? (await recovery(scene))
  },

  'peers cannot connect to a node that still reaches them': async (scene: Scene) => {
    const [observer, victim] = scene.machines
    misresolve(scene, victim, undefined)
    await pass(scene, 5_000)
    const wrong = await slowWrite(scene, victim, 100)
    await pass(scene, 4_500)
    return wrong ?? shownAlive(observer, victim) ?? shownAlive(victim, victim) ?? (await recovery(scene))
  },

  'a node cannot connect to peers that still reach it': async (scene: Scene) => {
    const [victim, ...others] = scene.machines
    for (const { address } of others)
      scene.cluster.network.misresolve(victim.address, address, undefined, faultMs + 3_000)
    await pass(scene, faultMs - 2_000)
    const worstMs = Math.max(...(await writeAll(scene, victim)).map(({ ms }) => ms))
    await pass(scene, 5_000)
    return worstMs > 2_600 ? `it held a call for ${worstMs} ms` : await recovery(scene)
  },

  'a node of another cluster gets the IP address of the only seed': async (scene: Scene) => {
    const [restarted, seed] = scene.machines
    const foreign = scene.cluster.add()
    void foreign.start({ isBootstrap: true })
    await pass(scene, 1_000)
    misresolve(scene, seed, foreign)
    restarted.crash()
    void restarted.start({ seeds: [seed.address] })
    await pass(scene, faultMs - 1_000)
    if (restarted.node === null) return `${restarted.nodeId} has exited`
    return shownAlive(restarted, seed) ?? (await recovery(scene))
  },

  'a node is cut off': async (scene: Scene) => {
    const [victim] = scene.machines
    scene.cluster.network.isolate(victim.address)
    const worstMs = Math.max(...(await writeAll(scene, victim)).map(({ ms }) => ms))
    scene.cluster.network.heal()
    return worstMs > 2_600 ? `it held a call for ${worstMs} ms` : await recovery(scene)
  },
}

/** Returns what went wrong, or null. Consecutive seeds cover every fault, with five nodes and then with three. */
export async function runAddresses(seed: number): Promise<string | null> {
  const faults = Object.entries(addressFaults)
  const [name, run] = faults[seed % faults.length]!
  const random = new Prng(seed)
  const cluster = new SimCluster(seed, { shardCount })
  if (!(await cluster.boot(Math.floor(seed / faults.length) % 2 === 0 ? 5 : 3)))
    return 'addresses: the cluster did not form'
  const left = [...cluster.machines]
  const machines = cluster.machines.map(() => left.splice(random.below(left.length), 1)[0]!)
  const scene = { cluster, random, machines: machines as unknown as Scene['machines'] }
  await pass(scene, 5_000 + 1_000 * random.next())
  const wrong = (await run(scene)) ?? cluster.violations[0]
  return wrong === undefined ? null : `addresses: ${name}: ${wrong}`
}

async function pass({ cluster: { world } }: Scene, ms: number): Promise<void> {
  await world.run(world.nowMs + ms)
}

function restart({ cluster }: Scene, machine: SimMachine): void {
  if (machine.node !== null) machine.crash()
  void machine.start({ seeds: cluster.machines.map(({ address }) => address) })
}

/** Each caller's cache expires at its own time. */
function misresolve({ cluster, random }: Scene, named: SimMachine, reached: SimMachine | undefined): void {
  for (const { address } of cluster.machines)
    cluster.network.misresolve(address, named.address, reached?.endpoint, faultMs + 1_000 * random.next())
}

function shownAlive(observer: SimMachine, { nodeId }: SimMachine): string | null {
  const { state } = observer.node!.status().nodes.find(each => each.nodeId === nodeId)!
  return state === 'alive' ? `${observer.nodeId} shows ${nodeId} as alive` : null
}

/** Writes to all shards at once. */
async function writeAll({ cluster: { world } }: Scene, { node }: SimMachine) {
  const startedMs = world.nowMs
  const results: { ms: number; error: Error | null }[] = []
  const end = (error: Error | null) => results.push({ ms: Math.round(world.nowMs - startedMs), error })
  for (let shard = 0; shard < shardCount; shard++) {
    const args = [keyIn(shard, shardCount), 'v'].map(text => fromUtf8(text))
    execute(node!, plainCall('SET', args, timeoutMs)).then(() => end(null), end)
  }
  if (!(await world.run(startedMs + 2 * timeoutMs, () => results.length === shardCount)))
    end(new Error('it did not end'))
  return results
}

async function slowWrite(scene: Scene, machine: SimMachine, msMax: number): Promise<string | null> {
  const bad = (await writeAll(scene, machine)).find(({ ms, error }) => ms > msMax || error !== null)
  return bad === undefined
    ? null
    : `a write through ${machine.nodeId} took ${bad.ms} ms: ${bad.error?.message ?? 'OK'}`
}

async function recovery(scene: Scene): Promise<string | null> {
  await pass(scene, 10_000)
  const { clusterId } = scene.machines[0].endpoint.identity()
  for (const machine of scene.cluster.machines) {
    if (machine.endpoint.identity().clusterId !== clusterId) continue
    const missing = machine.node!.status().nodes.find(({ state }) => state !== 'alive')
    if (missing !== undefined)
      return `afterward, ${machine.nodeId} shows ${missing.nodeId} as ${missing.state}`
    const wrong = await slowWrite(scene, machine, 1_000)
    if (wrong !== null) return `afterward, ${wrong}`
  }
  return null
}

async function missingEvent(
  observer: SimMachine,
  called: SimMachine,
  reached: SimMachine,
): Promise<string | null> {
  const expected = `${observer.nodeId} called ${called.nodeId} at ${called.address}, but reached ${reached.nodeId}`
  const { length } = (await loggedEvents(observer, { kinds: ['wrong_node'] })).filter(
    ({ message }) => message === expected,
  )
  return length === 1 ? null : `the event log has "${expected}" ${length} times`
}
