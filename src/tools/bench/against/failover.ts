/**
 * Measures how long writes are unavailable after a leader is killed. Writes to the leader's keys are sent through the
 * other nodes every few milliseconds (open loop), and the leader gets SIGKILL. The result is the time until a write
 * that started after the kill is acknowledged.
 *
 * A closed-loop writer would measure its own timeout instead, because a write that was just forwarded to the dead
 * leader hangs for seconds in both stores.
 */

import { Prng } from '../../../base/lib/prng.ts'
import type { NodeConnection } from '../node-connection.ts'
import { untilReady } from '../own-process.ts'
import type { Kill } from './ports.ts'
import type { Side } from './side.ts'

/** Interval between writes to one key. */
const everyMs = 10
/** Number of keys to probe, each in a different shard that the victim leads. */
const keysMax = 4
const writeMsMax = 10_000
const inFlightMax = 4_000
/** Timeouts for all keys to become writable before and after the kill. */
const steadyMsMax = 30_000
const recoveredMsMax = 120_000

export async function killLeader(side: Side, valueBytes: number, signal: AbortSignal): Promise<Kill> {
  await side.refreshLeaders()
  const victim = side.leaderOf('bench:kill')
  if (victim === null) throw new Error(`${side.name} has no leader to kill`)
  const survivors = side.nodes.filter(({ id }) => id !== victim).map(({ id }) => side.client(id))
  const value = new Prng(1).bytes(valueBytes)
  const probes = side
    .keysLedBy(victim, keysMax)
    .map(key => new Probe(side, survivors, side.message('set', key, value)))
  const until = (holds: (probe: Probe) => boolean, msMax: number, when: string) => {
    const reasonOf = async () => (probes.every(holds) ? null : `writes fail ${when} the kill`)
    return untilReady(side.name, reasonOf, { members: [], msMax, signal })
  }
  const ticks = setInterval(() => {
    for (const probe of probes) probe.write()
  }, everyMs)
  try {
    await until(each => each.isSteady, steadyMsMax, 'before')
    const killedMs = performance.now()
    const ended = side.kill(victim)
    for (const probe of probes) probe.killedMs = killedMs
    await ended
    await until(each => each.gapMs !== null, recoveredMsMax, 'after')
  } finally {
    clearInterval(ticks)
  }
  await side.restart(victim)
  return { side: side.name, nodeId: victim, gapsMs: probes.map(each => each.gapMs!) }
}

class Probe {
  /** Infinity until the leader is killed. */
  killedMs = Number.POSITIVE_INFINITY
  gapMs: number | null = null
  isSteady = false
  private readonly path: string
  private readonly clients: readonly NodeConnection[]
  private readonly message: Uint8Array
  private pending = 0
  private turn = 0

  constructor(side: Side, clients: readonly NodeConnection[], message: Uint8Array) {
    this.path = side.path('set')
    this.clients = clients
    this.message = message
  }

  write(): void {
    if (this.pending >= inFlightMax || this.gapMs !== null) return
    this.pending += 1
    this.turn += 1
    const startedMs = performance.now()
    const client = this.clients[this.turn % this.clients.length]!
    client.send(
      this.path,
      this.message,
      failure => {
        this.pending -= 1
        if (failure !== null) return
        this.isSteady = true
        if (startedMs > this.killedMs) this.gapMs ??= performance.now() - this.killedMs
      },
      writeMsMax,
    )
  }
}
