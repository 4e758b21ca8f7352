/**
 * The supervisor behind `dev start`: one process a node on 127.0.0.1, all from one data directory. A node lives as long as
 * the pipe to its standard input is open: closing it is the order to stop, and the kernel gives that order too when this
 * process is killed. Nodes are in process groups of their own, so that a Ctrl-C reaches them in this way only.
 */

import { mkdirSync, readdirSync, renameSync } from 'node:fs'
import { createConnection } from 'node:net'
import { join, relative } from 'node:path'
import { expectedReplicas } from '../../api/cluster-readiness.ts'
import { RoundhouseError } from '../../errors.ts'
import type { StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { pause } from '../../lib/clock.ts'
import { deferred } from '../../lib/deferred.ts'
import { ManagedProcess } from '../../lib/managed-process.ts'
import { freePort } from '../../net/free-port.ts'
import { fetchStatus } from '../core/calls.ts'
import { Nodes } from '../core/connection.ts'
import type { Output } from '../core/shell.ts'
import { Lines, LogFile } from '../server/log-file.ts'
import { echoOf } from './echo.ts'
import { checkCertificates, type DevTls } from './tls.ts'

const host = '127.0.0.1'
const pollMs = 250
/** Interval between checks whether a node that ended was started by hand. */
const returnPollMs = 500
/** How often the others are asked, 2 s each at most, whether a node that ended has left the cluster. */
const hasLeftAsksMax = 5
/** How long a cluster must be idle to count as ready though it has fewer voters than nodes would allow. */
const settledMs = 3_000
/** Settings that are each node's own: from the environment, .env or a file they would be the same for all. */
const ownVariables = [
  'ADVERTISE_ADDR',
  'ADVERTISE_CLIENT_ADDR',
  'BIND_ADDR',
  'BOOTSTRAP',
  'CLUSTER_DNS',
  'CONFIG_FILE',
  ...['LOGGERHEAD_READ_PORT', 'READ_PORT', 'LOGGERHEAD_WRITE_PORT', 'WRITE_PORT'],
  ...['SEED', 'SEED_NODE', 'SEED_NODES', 'SEED_NODE_ADDR'],
  'NODE_ID',
  'TLS_CERT_PATH',
  'TLS_KEY_PATH',
  'TLS_CA_PATH',
  ...['SERVER_TLS_CERT_FILE', 'SERVER_TLS_KEY_FILE', 'SERVER_TLS_CA_FILE'],
  ...['PEER_TLS_CERT_FILE', 'PEER_TLS_KEY_FILE', 'PEER_TLS_CA_FILE'],
]

export interface DevOptions {
  /** Where node1 serves Loggerhead's programs, if both are free: to read, to write. */
  readonly loggerheadPorts?: readonly [number, number]
  /** node1's port for clients of Redis Cluster; the next numbers are the next nodes', each if it is free. */
  readonly redisClusterBasePort?: number
  readonly dataDir: string
  /** node1's port; the next numbers are the next nodes'. */
  readonly basePort: number
  /** What starts this program, to be followed by `serve …`. */
  readonly program: readonly string[]
  readonly env: Readonly<Record<string, string | undefined>>
  readonly output: Output
  /** null: plain connections. */
  readonly tls?: DevTls | null
  readonly stopMsMax?: number
}

interface Child {
  readonly id: string
  readonly address: string
  readonly process: ManagedProcess
  /** Resolves when the process has ended and its output is read. */
  readonly ended: Promise<void>
}

export class DevCluster {
  private readonly options: DevOptions
  /** Running nodes by id. */
  private readonly children = new Map<string, Child>()
  private readonly settling = new Set<Promise<void>>()
  private readonly nothingRuns = deferred<void>()
  private isStopping = false
  private hadToKill = false
  private hasLoggerheadPorts = false
  /** By the nodes' numbers. */
  private readonly redisClusterPorts = new Map<number, number>()
  private additions: Promise<unknown> = Promise.resolve()
  /** Ends the watch for nodes that may come back. */
  private readonly returning = new AbortController()
  private readonly byHand = new Set<string>()

  constructor(options: DevOptions) {
    this.options = options
  }

  get size(): number {
    return this.children.size
  }

  /** Resolves when the last node has ended. */
  get emptied(): Promise<void> {
    return this.nothingRuns.promise
  }

  /** Starts every node that has a directory, or `firstNodes` where there is none. Throws PORT_IN_USE before any start. */
  async start(firstNodes: number): Promise<void> {
    const known = nodeNumbers(this.options.dataDir)
    const isFresh = known.length === 0
    const numbers = isFresh ? Array.from({ length: firstNodes }, (_, place) => place + 1) : known
    checkCertificates(
      this.options.tls,
      numbers.map(number => `node${number}`),
    )
    const taken = []
    for (const number of numbers) if (!(await isFree(this.portOf(number)))) taken.push(this.portOf(number))
    if (taken.length > 0) {
      throw new RoundhouseError('PORT_IN_USE', {
        address: taken.map(port => `${host}:${port}`).join(', '),
        advice: `stop it, or choose other ports, such as: npm start -- --base-port ${otherBasePort(this.options.basePort)}`,
      })
    }
    const own = this.options.loggerheadPorts ?? []
    this.hasLoggerheadPorts = own.length > 0 && (await Promise.all(own.map(isFree))).every(Boolean)
    for (const number of numbers) await this.findRedisClusterPort(number)
    const addresses = numbers.map(number => this.addressOf(number))
    numbers.forEach((number, place) => {
      const others = addresses.filter((_, other) => other !== place)
      const isFirst = place === 0
      // Where some data exists, the first node asks the others as well before it makes a cluster: its own may be lost.
      this.spawn(number, isFirst && isFresh ? [] : others, isFirst)
    })
  }

  /** Of the nodes that run. */
  get addresses(): string[] {
    return [...this.children.values()].map(each => each.address)
  }

  /** Starts one node more; resolves with it when it is a member. */
  addNode(
    onProgress: (text: string) => void,
    signal: AbortSignal,
  ): Promise<{ node: string; address: string }> {
    const addition = this.additions.then(() => this.addOne(onProgress, signal))
    this.additions = addition.catch(() => {})
    return addition
  }

  private async addOne(
    onProgress: (text: string) => void,
    signal: AbortSignal,
  ): Promise<{ node: string; address: string }> {
    if (this.isStopping) throw new RoundhouseError('SHUTTING_DOWN', {})
    // Names of nodes that have left are not used again: the cluster remembers them.
    const number = Math.max(0, ...nodeNumbers(this.options.dataDir), ...leftNumbers(this.options.dataDir)) + 1
    const seeds = this.addresses
    checkCertificates(this.options.tls, [`node${number}`])
    if (!(await isFree(this.portOf(number)))) {
      throw new RoundhouseError('PORT_IN_USE', { address: this.addressOf(number) })
    }
    await this.findRedisClusterPort(number)
    const child = this.spawn(number, seeds, false)
    onProgress(`${child.id} starts at ${child.address}`)
    let hasEnded = false
    void child.ended.then(() => {
      hasEnded = true
    })
    let last = ''
    while (!signal.aborted && !hasEnded) {
      const state =
        (await this.status(signal))?.nodes.find(each => each.nodeId === child.id)?.state ?? 'not known yet'
      if (state === 'alive') return { node: child.id, address: child.address }
      if (state !== last) onProgress(`${child.id} is ${state}`)
      last = state
      await pause(pollMs, signal)
    }
    throw new Error(
      hasEnded
        ? `${child.id} ended before it was a member: see ${this.logOf(child.id)}`
        : 'npm start is stopping',
    )
  }

  /** Tells how far it is until every shard has a leader and its voters; null when it was stopped before. */
  async ready(signal: AbortSignal, onProgress: (text: string) => void): Promise<StatusResponse | null> {
    let last = ''
    let quietSince: number | null = null
    while (!signal.aborted && this.children.size > 0) {
      const status = await this.status(signal)
      const found =
        status === null ? { text: 'no node answers yet', isReady: false, isQuiet: false } : this.judge(status)
      if (status !== null && found.isReady) return status
      quietSince = found.isQuiet ? (quietSince ?? Date.now()) : null
      if (status !== null && quietSince !== null && Date.now() - quietSince >= settledMs) return status
      if (found.text !== last) onProgress(found.text)
      last = found.text
      await pause(pollMs, signal)
    }
    return null
  }

  private judge(status: StatusResponse): { text: string; isReady: boolean; isQuiet: boolean } {
    const alive = status.nodes.filter(node => node.state === 'alive')
    const { voters } = expectedReplicas(
      alive.length,
      Number(this.options.env.REPLICATION_FACTOR) || undefined,
    )
    const led = status.shards.filter(shard => shard.leader !== '')
    const full = led.filter(shard => shard.voters.length >= voters)
    const isWhole = [...this.children.keys()].every(id => alive.some(node => node.nodeId === id))
    const isLed =
      isWhole && status.meta?.leader !== '' && led.length === status.shards.length && led.length > 0
    return {
      text:
        status.shards.length === 0
          ? 'the first node founds the cluster'
          : `${alive.length} of ${this.children.size} nodes have joined; ` +
            `${led.length} of ${status.shards.length} shards have a leader, ` +
            `${full.length} have ${voters} voter${voters === 1 ? '' : 's'}`,
      isReady: isLed && full.length === led.length,
      isQuiet:
        isLed &&
        status.rebalance?.state === 'idle' &&
        status.shards.every(shard => shard.learners.length === 0),
    }
  }

  /** Orders all nodes to stop and waits; kills what does not. True when nothing had to be killed. */
  async stop(): Promise<boolean> {
    if (!this.isStopping && this.byHand.size > 0)
      this.say(`${[...this.byHand].join(', ')} goes on where it was started by hand`)
    this.isStopping = true
    this.returning.abort()
    const stops = [...this.children.values()].map(async ({ id, process, ended }) => {
      if (!(await process.stop(this.options.stopMsMax))) {
        this.hadToKill = true
        this.say(`${id} does not stop: killed`)
      }
      await ended
    })
    await Promise.all(stops)
    await Promise.all(this.settling)
    return !this.hadToKill
  }

  // --- One node -----------------------------------------------------------------------------------------------------

  private spawn(number: number, seeds: readonly string[], isBootstrap: boolean): Child {
    const id = `node${number}`
    const dir = join(this.options.dataDir, id)
    mkdirSync(dir, { recursive: true })
    const args = this.serveArguments(number, seeds)
    if (isBootstrap) args.push('--bootstrap')
    const env: Record<string, string | undefined> = { ...this.options.env }
    // An empty variable is none, and hides the line of .env.
    for (const name of ownVariables) env[name] = ''
    const child = new ManagedProcess({ command: [...this.options.program, ...args], env, isSupervised: true })
    const log = new LogFile(this.logOf(id))
    const echo = echoOf(id, this.logOf(id), this.options, text => this.say(text))
    for (const stream of child.outputs) {
      const lines = new Lines(line => {
        log.writeLine(line)
        if (!this.isStopping) echo(line)
      })
      stream.on('data', (chunk: Uint8Array) => lines.push(chunk))
      stream.on('end', () => lines.end())
    }
    const ended = child.ended.then(({ code, signal, error }) => {
      this.children.delete(id)
      if (this.children.size === 0) this.nothingRuns.resolve()
      if (error !== undefined) this.say(`${id} can't be started: ${error.message}`)
      else if (!this.isStopping) {
        const restart = [
          ...this.serveArguments(number, this.addresses),
          ...(isBootstrap ? ['--bootstrap'] : []),
        ]
        const work = this.explain(id, dir, code, signal, restart).finally(() => this.settling.delete(work))
        this.settling.add(work)
      }
      return log.close()
    })
    const started = { id, address: this.addressOf(number), process: child, ended }
    this.children.set(id, started)
    return started
  }

  /** An unexpected end: says what happened and how to undo it. */
  private async explain(
    id: string,
    dir: string,
    code: number | null,
    signal: NodeJS.Signals | null,
    restart: readonly string[],
  ): Promise<void> {
    if (code === 0 && (await this.hasLeft(id))) {
      const kept = `${dir}.left`
      renameSync(dir, kept)
      this.say(
        `${id} has left the cluster; what it held was moved to the others, its old files are in ${kept}`,
      )
      return
    }
    const how =
      signal !== null ? `was killed by ${signal}` : code === 0 ? 'was stopped' : `ended with ${code}`
    const log = signal === null && code !== 0 ? ` (log: ${this.logOf(id)})` : ''
    this.say(
      `${id} ${how}${log}; the others go on. To start it again:\n  npx roundhouse ${restart.map(inShell).join(' ')}`,
    )
    void this.watchFor(id)
  }

  /** Started again by hand, it is not managed by this process, which the user should know. */
  private async watchFor(id: string): Promise<void> {
    const { signal } = this.returning
    const port = this.portOf(Number(id.slice('node'.length)))
    do await pause(returnPollMs, signal)
    while (!signal.aborted && !(await isOpen(port)))
    if (signal.aborted) return
    this.byHand.add(id)
    this.say(`${id} is back at ${host}:${port}, started by hand: Ctrl-C here does not stop it`)
  }

  /** The others know; a busy machine may keep them from answering at once. */
  private async hasLeft(id: string): Promise<boolean> {
    const { signal } = new AbortController()
    for (let asked = 0; asked < hasLeftAsksMax && this.children.size > 0 && !this.isStopping; asked++) {
      const status = await this.status(signal)
      if (status !== null) {
        const node = status.nodes.find(each => each.nodeId === id)
        return node === undefined || node.state === 'left'
      }
      await pause(pollMs, signal)
    }
    return false
  }

  private serveArguments(number: number, seeds: readonly string[]): string[] {
    return [
      ...['serve', '--node-id', `node${number}`, '--host', host, '--port', String(this.portOf(number))],
      ...['--data-dir', relative(process.cwd(), join(this.options.dataDir, `node${number}`))],
      ...(seeds.length > 0 ? ['--seed', seeds.join(',')] : []),
      ...(number === 1 ? this.loggerheadArguments() : []),
      ...this.redisClusterArguments(number),
      ...this.tlsArguments(`node${number}`),
    ]
  }

  private async findRedisClusterPort(number: number): Promise<void> {
    const { redisClusterBasePort = 0 } = this.options
    const port = redisClusterBasePort + number - 1
    if (redisClusterBasePort !== 0 && (await isFree(port))) this.redisClusterPorts.set(number, port)
  }

  private redisClusterArguments(number: number): string[] {
    const port = this.redisClusterPorts.get(number)
    return port === undefined ? [] : ['--redis-cluster-port', String(port)]
  }

  private loggerheadArguments(): string[] {
    const [read, write] = this.options.loggerheadPorts ?? []
    if (!this.hasLoggerheadPorts) return []
    return ['--loggerhead-read-port', String(read), '--loggerhead-write-port', String(write)]
  }

  private tlsArguments(id: string): string[] {
    const files = this.options.tls?.filesOf(id)
    if (files === undefined) return []
    return ['--tls-cert-path', files.cert, '--tls-key-path', files.key, '--tls-ca-path', files.ca]
  }

  // --- Small parts --------------------------------------------------------------------------------------------------

  /** Through any node that runs; null when none answers. */
  private async status(signal: AbortSignal): Promise<StatusResponse | null> {
    const nodes = new Nodes(this.addresses, 2_000, signal, this.options.tls?.admin ?? null)
    try {
      return await fetchStatus(nodes)
    } catch {
      return null
    } finally {
      nodes.close()
    }
  }

  private say(text: string): void {
    this.options.output.write(`${text}\n`)
  }

  private logOf(id: string): string {
    return join(this.options.dataDir, `${id}.log`)
  }

  private portOf(number: number): number {
    return this.options.basePort + number - 1
  }

  private addressOf(number: number): string {
    return `${host}:${this.portOf(number)}`
  }
}

function inShell(word: string): string {
  return /^[A-Za-z0-9_./:,@=+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}

function numbersOf(dataDir: string, pattern: RegExp): number[] {
  mkdirSync(dataDir, { recursive: true })
  return readdirSync(dataDir, { withFileTypes: true })
    .filter(entry => entry.isDirectory())
    .flatMap(entry => {
      const match = pattern.exec(entry.name)
      return match === null ? [] : [Number(match[1])]
    })
    .sort((a, b) => a - b)
}

function nodeNumbers(dataDir: string): number[] {
  return numbersOf(dataDir, /^node([1-9][0-9]{0,3})$/)
}

function leftNumbers(dataDir: string): number[] {
  return numbersOf(dataDir, /^node([1-9][0-9]{0,3})\.left$/)
}

const otherBasePort = (port: number): number => (port < 60_000 ? port + 1_000 : port - 1_000)

/** Tests by connecting: listening could take the port from a node that is just starting. */
function isOpen(port: number): Promise<boolean> {
  return new Promise(resolve => {
    const socket = createConnection({ host, port })
    const end = (answer: boolean) => {
      socket.destroy()
      resolve(answer)
    }
    socket.once('connect', () => end(true)).once('error', () => end(false))
  })
}

async function isFree(port: number): Promise<boolean> {
  return (await freePort(port)) !== null
}
