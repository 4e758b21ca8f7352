/**
 * The nodes of a chaos run: real processes that reach each other through proxies and their disks through
 * `disk-faults.mjs`. Clients reach them directly. This file tracks which nodes run, which are members, whose disks were
 * damaged, and which exits were unexpected.
 */
import { closeSync, openSync, readSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { StatusResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'
import type { Random } from '../../src/base/lib/prng.ts'
import { Client } from '../support/cluster-client.ts'
import { eventually } from '../support/cluster-harness.ts'
import {
  type Exit,
  freePort,
  NodeProcess,
  removeDirectory,
  temporaryDirectory,
} from '../support/cluster-node.ts'
import type { Secured } from '../support/secured.ts'
import { Network, type NodeProxy } from './network.ts'

const preload = pathToFileURL(join(import.meta.dirname, 'disk-faults.mjs')).href
const wheelBytes = 32
/** The delay before a process that exited on its own is restarted. */
const restartMs = 500
/** The interval between two checks of a cluster with a damaged disk. */
const pollIntervalMs = 1_000
/** After this many unexplained exits the run has failed, and processes are no longer restarted. */
const deathsMax = 10

export type Wheel = 'stall' | 'failSync' | 'full' | 'slowMs' | 'failed'
const wheelIndexes: Readonly<Record<Wheel, number>> = { stall: 0, failSync: 1, full: 2, slowMs: 3, failed: 4 }

export interface Member {
  readonly id: string
  readonly number: number
  readonly process: NodeProcess
  readonly proxy: NodeProxy
  readonly wheelPath: string
  /** The desired state: `up` is running, `down` is stopped until a later restart, and `left` is permanently removed. */
  desiredState: 'up' | 'down' | 'left'
  isLeaving: boolean
  /** What was damaged or lost, until the replicas are known to be repaired. Null if nothing was. */
  hurt: 'journal' | 'state' | 'streams' | 'all' | null
}

export interface MembersOptions {
  readonly nodes: number
  readonly shardCount: number
  readonly flags: readonly string[]
  /** Flags that take a port. Each node gets a free one. */
  readonly portFlags?: readonly string[]
  /** The default is an open cluster. */
  readonly secured?: Secured | undefined
  readonly random: Random
  readonly report: (description: string, facts?: object) => void
}

/** What a client knows of a cluster. */
export type Target = Pick<Members, 'addresses' | 'pick' | 'secured'>

export class Members {
  readonly directory: string = temporaryDirectory()
  readonly client: Client
  readonly secured: Secured | undefined
  readonly all: Member[] = []
  readonly network: Network
  /** The exits that were neither requested nor the intended effect of a fault. */
  readonly deaths: string[] = []
  private readonly options: MembersOptions
  private isClosing = false
  private onDeath: (error: Error) => void = () => {}

  constructor(options: MembersOptions) {
    this.options = options
    this.secured = options.secured
    this.client = new Client(options.secured?.grpcCredentials())
    this.network = new Network(options.random)
  }

  async start(): Promise<void> {
    for (let number = 1; number <= this.options.nodes; number++) await this.add()
    await Promise.race([
      this.settled(120_000),
      new Promise<never>((_, reject) => {
        this.onDeath = reject
      }),
    ])
    this.onDeath = () => {}
  }

  /** The current and future members of the cluster. */
  get members(): Member[] {
    return this.all.filter(each => each.desiredState !== 'left')
  }

  get addresses(): string[] {
    return this.members.map(each => each.process.address)
  }

  /** Returns the address of a running node, if any. Clients cannot see which nodes are frozen or partitioned. */
  readonly pick = (): string => {
    const { members } = this
    const running = members.filter(each => each.process.isRunning)
    const from = running.length > 0 ? running : members
    return from[this.options.random.below(from.length)]!.process.address
  }

  /** Starts a new node without waiting for it to join. */
  async add(): Promise<Member> {
    const number = this.all.length + 1
    const id = `node${number}`
    const source = `127.0.1.${number}`
    const [port, proxyPort] = [await freePort(), await freePort()]
    const proxy = this.network.add(id, source, proxyPort, port)
    const dataDir = join(this.directory, id)
    const wheelPath = join(this.directory, `${id}.wheel`)
    writeFileSync(wheelPath, new Uint8Array(wheelBytes))
    const seeds = this.members.map(each => each.proxy.address).join(',')
    const ports: string[] = []
    for (const flag of this.options.portFlags ?? []) ports.push(flag, String(await freePort()))
    const process = new NodeProcess(id, port, dataDir, [
      ...ports,
      ...(this.secured?.flagsOf(id) ?? []),
      ...['--shard-count', String(this.options.shardCount), ...this.options.flags],
      ...['--advertise-addr', proxy.address, '--advertise-client-addr', `127.0.0.1:${port}`],
      ...(seeds === '' ? ['--bootstrap'] : ['--seed', seeds]),
    ])
    process.env = {
      NODE_OPTIONS: `--import ${preload}`,
      ROUNDHOUSE_CHAOS_WHEEL: wheelPath,
      ROUNDHOUSE_CHAOS_DATA: dataDir,
      ROUNDHOUSE_CHAOS_SOURCE: source,
    }
    const member: Member = {
      id,
      number,
      process,
      proxy,
      wheelPath,
      desiredState: 'down',
      isLeaving: false,
      hurt: null,
    }
    this.all.push(member)
    this.up(member)
    return member
  }

  up(member: Member): void {
    member.desiredState = 'up'
    if (member.process.isRunning || this.isClosing) return
    member.process.start()
    member.proxy.open()
    void member.process.ended.then(exit => this.ended(member, exit))
  }

  /** Kills or cleanly stops the node. It stays down until `up`. */
  async down(member: Member, how: 'kill' | 'stop'): Promise<Exit> {
    member.desiredState = 'down'
    this.thaw(member)
    const exit = await (how === 'kill' ? member.process.kill() : member.process.stop())
    return exit
  }

  freeze(member: Member): void {
    if (member.process.isAwake) member.process.freeze()
  }

  thaw(member: Member): void {
    if (member.process.isRunning && !member.process.isAwake) member.process.resume()
  }

  turn(member: Member, wheel: Wheel, value: number): void {
    const file = openSync(member.wheelPath, 'r+')
    writeSync(file, Uint8Array.of(value), 0, 1, wheelIndexes[wheel])
    closeSync(file)
  }

  reading(member: Member, wheel: Wheel): number {
    const bytes = new Uint8Array(1)
    const file = openSync(member.wheelPath, 'r')
    readSync(file, bytes, 0, 1, wheelIndexes[wheel])
    closeSync(file)
    return bytes[0]!
  }

  /** Requests the leave until the cluster accepts it. The member is `left` once its process exits with status 0. */
  async leave(member: Member, untilMs: number): Promise<void> {
    member.isLeaving = true
    while (Date.now() < untilMs && member.desiredState !== 'left') {
      try {
        await this.client.leave(this.pick(), member.id)
        return
      } catch (error) {
        this.options.report('leave is refused', { node: member.id, why: (error as Error).message })
      }
      await new Promise(resolve => setTimeout(resolve, 500))
    }
  }

  /** Returns null if every member reports a settled cluster. */
  async unsettledReason(): Promise<string | null> {
    const { members } = this
    const asleep = members.find(each => !each.process.isAwake)
    if (asleep !== undefined) return `${asleep.id} does not run`
    const leaving = members.find(each => each.isLeaving)
    if (leaving !== undefined) return `${leaving.id} is leaving`
    for (const member of members) {
      const failure = unsettled(await this.client.status(member.process.address), members)
      if (failure !== null) return `${member.id} says: ${failure}`
    }
    return null
  }

  async settled(withinMs: number): Promise<void> {
    await eventually('the cluster is in place', withinMs, async () => {
      const failure = await this.unsettledReason()
      if (failure !== null) throw new Error(failure)
      return true
    })
  }

  /** Waits until the cluster has settled and any damaged state has been fully scrubbed. */
  async whole(withinMs: number): Promise<void> {
    const hurt = this.members.filter(each => each.hurt !== null)
    await eventually('hurt disks are read again', withinMs, async () => {
      for (const { id, process } of hurt.filter(each => each.hurt === 'state' || each.hurt === 'streams')) {
        const { counters } = await this.client.stats(process.address)
        if ((counters.scrub_rounds ?? 1) < 1)
          throw new Error(`${id} has not read all of its rows and records yet`)
      }
      return true
    })
    await this.settled(withinMs)
    // Damage that a start finds is reported to the other nodes a moment later.
    if (hurt.length > 0) await new Promise(resolve => setTimeout(resolve, pollIntervalMs))
    await this.settled(withinMs)
    for (const each of hurt) each.hurt = null
  }

  async close(): Promise<void> {
    this.isClosing = true
    this.client.close()
    await Promise.all(this.all.map(each => each.process.kill()))
    await this.network.close()
    removeDirectory(this.directory)
  }

  /** Deletes the node's directory. Without one, even the bootstrap node joins through the others. */
  removeData(member: Member): void {
    const seeds = this.members.filter(each => each !== member).map(each => each.proxy.address)
    const index = member.process.flags.findIndex(each => each === '--bootstrap' || each === '--seed')
    member.process.flags = [...member.process.flags.slice(0, index), '--seed', seeds.join(',')]
    rmSync(member.process.dataDir, { recursive: true, force: true })
  }

  private ended(member: Member, exit: Exit): void {
    member.proxy.shut()
    if (this.isClosing || member.desiredState !== 'up') return
    if (member.isLeaving && exit.code === 0) {
      member.desiredState = 'left'
      this.options.report('left', { node: member.id })
      return
    }
    const after = this.reading(member, 'failed') !== 0 ? 'a failed sync' : rejectedStart(member)
    this.turn(member, 'failed', 0)
    this.options.report('ended by itself', { node: member.id, ...exit, after: after ?? 'nothing' })
    if (after === null) {
      const death = `${member.id} ended by itself (${exit.signal ?? exit.code}): ${lastError(member)}`
      this.deaths.push(death)
      this.onDeath(new Error(death))
    }
    if (this.deaths.length >= deathsMax) return
    setTimeout(() => {
      if (member.desiredState === 'up') this.up(member)
    }, restartMs)
  }
}

function lastError({ process }: Member): string {
  const lines = process.output.trimEnd().split('\n')
  return (lines.findLast(line => /"level":"error"|Error/.test(line)) ?? lines.at(-1) ?? '').slice(0, 500)
}

/** A running node survives a full disk. A starting node needs some space and reports that. */
function rejectedStart(member: Member): string | null {
  const last = member.process.output.trimEnd().split('\n').at(-1) ?? ''
  return last.includes('"code":"DATA_DIR"') && last.includes('ENOSPC') ? 'a start on a full disk' : null
}

/** Describes what has not settled yet, or returns null. */
function unsettled(status: StatusResponse, members: readonly Member[]): string | null {
  const alive = status.nodes.filter(node => node.state === 'alive').map(node => node.nodeId)
  const wanted = members.map(each => each.id)
  const others = status.nodes.filter(node => !wanted.includes(node.nodeId) || !alive.includes(node.nodeId))
  if (others.length > 0) return others.map(node => `${node.nodeId} is ${node.state}`).join(', ')
  if (alive.length !== wanted.length) return `it knows ${alive.join(', ')} alone`
  const replicas = Math.min(3, wanted.length)
  for (const { shardId, leader, voters, learners } of [...status.shards, status.meta!]) {
    const name = shardId === status.meta!.shardId ? 'meta' : `shard ${shardId}`
    if (!alive.includes(leader)) return `${name} is led by ${leader === '' ? 'nobody' : leader}`
    if (name === 'meta') continue
    if (voters.length !== replicas || learners.length > 0)
      return `${name} has the voters ${voters.join(' ')} and the learners ${learners.join(' ')}`
  }
  const { state, blockedBy } = status.rebalance!
  return state === 'idle' ? null : `the rebalance is ${state} ${blockedBy}`
}
