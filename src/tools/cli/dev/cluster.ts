/**
 * The supervisor behind `dev start`. It runs one process per node on 127.0.0.1, with all data under one directory. A
 * node runs until the pipe to its stdin closes, which also happens if the supervisor is killed. Each node has its own
 * process group, so Ctrl-C reaches it only through that pipe.
 */

import { once } from 'node:events'
import { mkdirSync, readdirSync, renameSync } from 'node:fs'
import { createConnection } from 'node:net'
import { join, relative } from 'node:path'
import { expectedReplicas, missingVoters } from '../../../base/api/cluster-readiness.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import { ManagedProcess } from '../../../base/lib/managed-process.ts'
import { linesOf } from '../../../base/lib/saved-text.ts'
import { shellWords } from '../../../base/lib/shell-words.ts'
import { freePort } from '../../../base/net/free-port.ts'
import { fetchStatus } from '../core/calls.ts'
import { Nodes } from '../core/connection.ts'
import { programName } from '../core/npx.ts'
import type { Output } from '../core/shell.ts'
import { LogFile } from '../server/log-file.ts'
import { echoOf } from './echo.ts'
import { checkCertificates, type DevTls } from './tls.ts'

const host = '127.0.0.1'
const pollMs = 250
/** Interval between checks for whether an exited node was restarted manually. */
const returnPollMs = 500
/** Maximum number of status queries, of up to 2 s each, to find out whether an exited node left the cluster. */
const statusQueriesMax = 5
/** A cluster with fewer voters than its nodes would allow counts as ready after it has been idle this long. */
const settledMs = 3_000
/** Per-node settings. They must not be inherited from the environment, .env or a file, which all nodes share. */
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
  /** The Loggerhead read and write ports of node1, used only if both are free. */
  readonly loggerheadPorts?: readonly [number, number]
  /** The Redis Cluster port of node1. Later nodes use consecutive ports, each only if it is free. */
  readonly redisClusterBasePort?: number
  readonly dataDir: string
  /** The port of node1. Later nodes use consecutive ports. */
  readonly basePort: number
  /** The command that starts this program, without `serve …`. */
  readonly program: readonly string[]
  readonly env: Readonly<Record<string, string | undefined>>
  readonly output: Output
  /** Null if TLS is disabled. */
  readonly tls?: DevTls | null
  readonly stopMsMax?: number
}

interface Child {
  readonly id: string
  readonly address: string
  readonly process: ManagedProcess
  /** Resolves when the process has exited and all its output has been read. */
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
  /** Indexed by node number. */
  private readonly redisClusterPorts = new Map<number, number>()
  private additions: Promise<unknown> = Promise.resolve()
  /** Stops polling for restarted nodes. */
  private readonly returning = new AbortController()
  private readonly manual = new Set<string>()

  constructor(options: DevOptions) {
    this.options = options
  }

  get size(): number {
    return this.children.size
  }

  /** Resolves when the last node has exited. */
  get emptied(): Promise<void> {
    return this.nothingRuns.promise
  }

  /** Starts every node that has a directory, or `firstNodes` new ones. Throws PORT_IN_USE before starting any. */
  async start(firstNodes: number): Promise<void> {
    const known = nodeNumbers(this.options.dataDir)
    const isFresh = known.length === 0
    const numbers = isFresh ? Array.from({ length: firstNodes }, (_, index) => index + 1) : known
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
    numbers.forEach((number, index) => {
      const others = addresses.filter((_, other) => other !== index)
      const isFirst = index === 0
      // If any data exists, the first node contacts the others before bootstrapping, because its own data may have been
      // lost.
      this.spawn(number, isFirst && isFresh ? [] : others, isFirst)
    })
  }

  /** The addresses of the running nodes. */
  get addresses(): string[] {
    return [...this.children.values()].map(each => each.address)
  }

  /** Starts another node and resolves when it has joined. */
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
    // Do not reuse the names of nodes that left, because the cluster remembers them.
    const number = Math.max(0, ...nodeNumbers(this.options.dataDir), ...leftNumbers(this.options.dataDir)) + 1
    const seeds = this.addresses
    checkCertificates(this.options.tls, [`node${number}`])
    if (!(await isFree(this.portOf(number)))) {
      throw new RoundhouseError('PORT_IN_USE', { address: this.addressOf(number) })
    }
    await this.findRedisClusterPort(number)
    const child = this.spawn(number, seeds, false)
    onProgress(`starting ${child.id} at ${child.address}`)

    let last = ''
    while (!signal.aborted && child.process.isRunning) {
      const state =
        (await this.status(signal))?.nodes.find(each => each.nodeId === child.id)?.state ?? 'not known yet'
      if (state === 'alive') return { node: child.id, address: child.address }
      if (state !== last) onProgress(`${child.id} is ${state}`)
      last = state
      await pause(pollMs, signal)
    }
    throw new Error(
      child.process.isRunning
        ? 'npm start is stopping'
        : `${child.id} exited before it joined: see ${this.logOf(child.id)}`,
    )
  }

  /** Reports progress until every shard has a leader and all its voters. Returns null if stopped first. */
  async ready(signal: AbortSignal, onProgress: (text: string) => void): Promise<StatusResponse | null> {
    let last = ''
    let quietSince: number | null = null
    while (!signal.aborted && this.children.size > 0) {
      const status = await this.status(signal)
      const found =
        status === null
          ? { text: 'waiting for a node to respond', isReady: false, isQuiet: false }
          : this.assess(status)
      if (status !== null && found.isReady) return status
      quietSince = found.isQuiet ? (quietSince ?? Date.now()) : null
      if (status !== null && quietSince !== null && Date.now() - quietSince >= settledMs) return status
      if (found.text !== last) onProgress(found.text)
      last = found.text
      await pause(pollMs, signal)
    }
    return null
  }

  private assess(status: StatusResponse): { text: string; isReady: boolean; isQuiet: boolean } {
    const alive = status.nodes.filter(node => node.state === 'alive')
    const { voters } = expectedReplicas(alive.length, status.replicationFactor)
    const led = status.shards.filter(shard => shard.leader !== '')
    const full = led.filter(shard => shard.voters.length >= voters)
    const isWhole = [...this.children.keys()].every(id => alive.some(node => node.nodeId === id))
    const isLed =
      isWhole && status.meta?.leader !== '' && led.length === status.shards.length && led.length > 0
    return {
      text:
        status.shards.length === 0
          ? 'the first node is bootstrapping the cluster'
          : `${alive.length} of ${this.children.size} nodes have joined; ` +
            `${led.length} of ${status.shards.length} shards have a leader, ` +
            `${full.length} have ${voters} voter${voters === 1 ? '' : 's'}`,
      isReady: isLed && full.length === led.length && missingVoters(status) === null,
      isQuiet:
        isLed &&
        status.rebalance?.state === 'idle' &&
        status.shards.every(shard => shard.learners.length === 0),
    }
  }

  /** Stops all nodes and kills any that do not exit in time. Returns true if none had to be killed. */
  async stop(): Promise<boolean> {
    if (!this.isStopping && this.manual.size > 0)
      this.print(`still running (started manually): ${[...this.manual].join(', ')}`)
    this.isStopping = true
    this.returning.abort()
    const stops = [...this.children.values()].map(async ({ id, process, ended }) => {
      if (!(await process.stop(this.options.stopMsMax))) {
        this.hadToKill = true
        this.print(`${id} did not stop in time and was killed`)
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
    // Any former cluster of this node consists of its seeds, so it need not listen for another.
    if (isBootstrap) args.push('--bootstrap', '--bootstrap-wait', '0')
    const env: Record<string, string | undefined> = { ...this.options.env }
    // A development cluster may be off for months.
    env.CLOCK_JUMP_MAX ||= '0'
    // An empty variable counts as unset and overrides .env.
    for (const name of ownVariables) env[name] = ''
    const child = new ManagedProcess({ command: [...this.options.program, ...args], env, isSupervised: true })
    const log = new LogFile(this.logOf(id))
    const echo = echoOf(id, this.logOf(id), this.options, text => this.print(text))
    const outputs = child.outputs.map(async stream => {
      for await (const lines of linesOf(stream, { lineBytesMax: Number.POSITIVE_INFINITY, isRaw: true }))
        for (const line of lines.map(String)) {
          log.writeLine(line)
          if (!this.isStopping) echo(line)
        }
    })
    const read = Promise.allSettled(outputs)
    const ended = child.ended.then(({ code, signal, error }) => {
      this.children.delete(id)
      if (this.children.size === 0) this.nothingRuns.resolve()
      if (error !== undefined) this.print(`${id} cannot be started: ${error.message}`)
      else if (!this.isStopping) {
        const restart = [
          ...this.serveArguments(number, this.addresses),
          ...(isBootstrap ? ['--bootstrap'] : []),
        ]
        const work = this.explain(id, dir, code, signal, restart).finally(() => this.settling.delete(work))
        this.settling.add(work)
      }
      return read.then(() => log.close())
    })
    const started = { id, address: this.addressOf(number), process: child, ended }
    this.children.set(id, started)
    return started
  }

  /** Reports an unexpected exit and how to restart the node. */
  private async explain(
    id: string,
    dir: string,
    code: number | null,
    signal: NodeJS.Signals | null,
    restart: readonly string[],
  ): Promise<void> {
    if (code === 0 && (await this.hasLeft(id))) {
      const oldDir = `${dir}.left`
      renameSync(dir, oldDir)
      this.print(
        `${id} has left the cluster; its data was moved to the other nodes, and its old files are in ${oldDir}`,
      )
      return
    }
    const how =
      signal !== null ? `was killed by ${signal}` : code === 0 ? 'was stopped' : `exited with status ${code}`
    const log = signal === null && code !== 0 ? ` (log: ${this.logOf(id)})` : ''
    this.print(
      `${id} ${how}${log}; the other nodes keep running. To restart it:\n  ${programName(this.options.env)} ${shellWords(restart)}`,
    )
    void this.watchFor(id)
  }

  /** Notifies the user when the node is restarted manually, since this process then no longer manages it. */
  private async watchFor(id: string): Promise<void> {
    const { signal } = this.returning
    const port = this.portOf(Number(id.slice('node'.length)))
    do await pause(returnPollMs, signal)
    while (!signal.aborted && !(await isOpen(port)))
    if (signal.aborted) return
    this.manual.add(id)
    this.print(`${id} is back at ${host}:${port}, started manually: Ctrl-C here will not stop it`)
  }

  /** Queries the other nodes, with retries because a busy machine may delay their response. */
  private async hasLeft(id: string): Promise<boolean> {
    const { signal } = new AbortController()
    for (
      let attempt = 0;
      attempt < statusQueriesMax && this.children.size > 0 && !this.isStopping;
      attempt++
    ) {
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

  // --- Helpers ------------------------------------------------------------------------------------------------------

  /** Fetches the status from any running node. Returns null if none responds. */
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

  private print(text: string): void {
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

/** Probes by connecting, because listening could take the port from a node that is starting. */
function isOpen(port: number): Promise<boolean> {
  const socket = createConnection({ host, port })
  return once(socket, 'connect')
    .then(Boolean, () => false)
    .finally(() => socket.destroy())
}

async function isFree(port: number): Promise<boolean> {
  return (await freePort(port)) !== null
}
