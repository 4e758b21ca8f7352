/**
 * Connects the CLI to a cluster, using the client's engine with the addresses, timeout and certificates from the
 * command line. The first node that responds forwards requests as needed. Subcommands that make many calls route by the
 * cluster map instead (`connected`).
 */

import type { ServiceError } from '@grpc/grpc-js'
import { keysAmong } from '../../../base/api/command-facts.ts'
import { databaseCount } from '../../../base/api/databases.ts'
import type { CommandResponse } from '../../../base/gen/clusterpb/cluster.ts'
import { AdminClient } from '../../../base/gen/roundhouse/v1/admin.ts'
import { formatDuration, parseDuration } from '../../../base/lib/units.ts'
import type { Certificates } from '../../../base/net/tls/certificates.ts'
import type { Client } from '../../../client/client.ts'
import {
  type AdminRpc,
  isChange,
  methodOf,
  type RequestOf,
  type ResponseOf,
  waitMsOf,
} from '../../../client/cluster/admin.ts'
import { factsOf } from '../../../client/commands/method.ts'
import { decodeBytes } from '../../../client/commands/reply.ts'
import { defaultNodes, parseAddresses } from '../../../client/core/addresses.ts'
import { agentOf } from '../../../client/core/agent.ts'
import type { CallSpec } from '../../../client/core/call.ts'
import { ClusterIdentity } from '../../../client/core/cluster-identity.ts'
import { unreachableMsDefault } from '../../../client/core/discovery.ts'
import { Engine } from '../../../client/core/engine.ts'
import { engineDefaults } from '../../../client/core/engine-options.ts'
import { statusFailure } from '../../../client/core/failure.ts'
import type { Stub, UnaryMethod } from '../../../client/core/node-connection.ts'
import { NodeLink } from '../../../client/core/node-link.ts'
import { type RequestOptions, sendRequest, unary } from '../../../client/core/pending-call.ts'
import { ProcessSessions } from '../../../client/core/shared-session.ts'
import { authorizationOf, type Security, securityWith } from '../../../client/core/tls.ts'
import { executeCommand } from '../../../client/pubsub/execute.ts'
import { errorOf, shellError } from './remote-error.ts'
import { exitCodes, type Input, type OptionSpec, type Shell, type Subcommand, UsageError } from './shell.ts'
import { sourceTlsOf, tlsOf, tlsOptionSpecs } from './tls.ts'

const defaultTimeoutMs = 15_000
/**
 * Longer than a node's default `message_timeout`, so that the node's own error arrives before the attempt times out.
 */
const attemptMsMax = 7_000

export const connectionOptions: Readonly<Record<string, OptionSpec>> = {
  node: {
    kind: 'list',
    alias: 'n',
    describe: 'Nodes to try, in order: host:port,host:port or host:port,port [ROUNDHOUSE_NODE]',
    fallback: defaultNodes,
    elsewhere: [
      'server',
      'servers',
      'addr',
      'address',
      'host',
      'port',
      'endpoint',
      'endpoints',
      'url',
      'nodes',
    ],
  },
  timeout: { kind: 'text', describe: 'How long to keep trying', fallback: formatDuration(defaultTimeoutMs) },
  ...tlsOptionSpecs,
}

export const databaseOption: Readonly<Record<string, OptionSpec>> = {
  database: {
    kind: 'text',
    describe: 'The database of the keys, from 0 to 15 [ROUNDHOUSE_DATABASE]',
    fallback: '0',
    elsewhere: ['db'],
  },
}

/** From `--database`, else ROUNDHOUSE_DATABASE, else 0. Throws UsageError. */
export function databaseOf({ options }: Input, { env }: Pick<Shell, 'env'>): number {
  if (options.database !== undefined) return parseDatabase(String(options.database), '--database')
  return parseDatabase(env.ROUNDHOUSE_DATABASE || '0', 'ROUNDHOUSE_DATABASE')
}

/** Throws UsageError. */
export function parseDatabase(text: string, where: string): number {
  if (/^\d+$/.test(text) && Number(text) < databaseCount) return Number(text)
  throw new UsageError([
    `${where}: expected a database from 0 to ${databaseCount - 1}, got ${JSON.stringify(text)}`,
  ])
}

/** Replaces the default --timeout for a subcommand whose steps take longer. */
export const timeoutOption = (step: string, ms: number): Readonly<Record<string, OptionSpec>> => ({
  timeout: { kind: 'text', describe: `Timeout for each ${step}`, fallback: formatDuration(ms) },
})

export const outputOption: Readonly<Record<string, OptionSpec>> = {
  output: {
    kind: 'text',
    alias: 'o',
    describe: 'Output format',
    choices: ['text', 'json'],
    fallback: 'text',
    elsewhere: ['format', 'json'],
  },
}

/** Parses `host:port,port,…` into addresses. Throws UsageError. */
export function parseNodes(text: string, where: string): string[] {
  try {
    return parseAddresses(text)
  } catch (error) {
    throw new UsageError([`${where}: ${(error as Error).message}`])
  }
}

/** `once` is a write that is retried only if it certainly was not applied. */
export type Access = 'read' | 'write' | 'once'

/** Strings are sent as UTF-8. */
export type Argument = string | Uint8Array

export interface CommandLine {
  readonly name: string
  readonly args: readonly Argument[]
}

export class Nodes {
  readonly timeoutMs: number
  /** The node that responded most recently. */
  address: string | null = null
  readonly engine: Engine
  /** The security settings, for opening additional connections. */
  readonly security: Security
  /** The connections to all databases share it. */
  readonly identity: ClusterIdentity
  readonly signal: AbortSignal
  /** Creates a connection to the same nodes for another database. */
  private readonly open: (database: number) => Nodes
  private readonly others = new Map<number, Nodes>()
  private readonly opened: Nodes[] = []

  /** `tls` holds the client certificate and the CA, or is null for plaintext connections. */
  constructor(
    addresses: readonly string[],
    timeoutMs: number,
    signal: AbortSignal,
    tls: Certificates | null = null,
    authorization: string | null = null,
    database = 0,
    identity = new ClusterIdentity(),
  ) {
    this.identity = identity
    this.open = other => new Nodes(addresses, timeoutMs, signal, tls, authorization, other, identity)
    this.timeoutMs = timeoutMs
    this.signal = signal
    this.security = securityWith(() => tls, authorization)
    this.engine = new Engine({
      ...engineDefaults,
      addresses,
      identity,
      security: this.security,
      userAgent: agentOf('cli'),
      database,
      sessions: new ProcessSessions(timeoutMs),
    })
  }

  /** From `--node`, else ROUNDHOUSE_NODE, else the default list. */
  static from(input: Input, shell: Shell, fallbackMs = defaultTimeoutMs): Nodes {
    const { node: flag, timeout } = input.options
    const variable = shell.env.ROUNDHOUSE_NODE ?? ''
    const [text, where] =
      flag !== undefined
        ? [[flag].flat().join(','), '--node']
        : [variable === '' ? defaultNodes : variable, 'ROUNDHOUSE_NODE']
    const timeoutMs = timeout === undefined ? fallbackMs : parseDuration(String(timeout))
    if (timeoutMs === undefined || timeoutMs <= 0 || timeoutMs > 3_600_000) {
      throw new UsageError([
        `--timeout: ${JSON.stringify(timeout)} is not a duration up to 1h, such as 500ms or 10s`,
      ])
    }
    return new Nodes(
      parseNodes(text, where),
      timeoutMs,
      shell.signal,
      tlsOf(input, shell),
      authorizationOf(shell.env),
    )
  }

  /** The cluster that a subcommand copies from. It has its own users, and must not receive this cluster's password. */
  static ofSource(
    addresses: readonly string[],
    input: Input,
    { env, signal }: Pick<Shell, 'env' | 'signal'>,
    timeoutMs: number,
  ): Nodes {
    const authorization = authorizationOf({}, env.ROUNDHOUSE_FROM_USER, env.ROUNDHOUSE_FROM_PASSWORD)
    return new Nodes(addresses, timeoutMs, signal, sourceTlsOf(input), authorization).bound()
  }

  /** From now on, calls go only to the first cluster that responds. `connected` implies this. */
  bound(): this {
    this.identity.isEnforced = true
    return this
  }

  /** Returns a connection whose keys are in this database. It is closed along with this one. */
  async inDatabase(database: number): Promise<Nodes> {
    if (database === 0) return this
    const known = this.others.get(database)
    if (known !== undefined) return known
    const other = this.open(database)
    this.opened.push(other)
    this.others.set(database, other)
    return other
  }

  /** Appends fallback addresses. A node that leaves the cluster cannot report that it has left, so others must. */
  also(addresses: readonly string[]): void {
    this.engine.nodes.also(addresses)
  }

  /**
   * Retries one call until a node gives a definite response. Throws the node's error, UNREACHABLE if no node could be
   * reached, TLS if the certificates were the only obstacle, or OUTCOME_UNKNOWN if a write's outcome is undetermined.
   */
  call<Service, Request, Response>(
    access: Access,
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Response>,
    request: Request,
    attemptMs: number = attemptMsMax,
    isAdministrative = access === 'write',
    waitMs = 0,
  ): Promise<Response> {
    const { engine, timeoutMs, signal } = this
    const requestOptions: RequestOptions = {
      name: '',
      access: access === 'read' ? 'read' : 'write',
      isRepeatable: access !== 'once',
      isAdministrative,
      attemptMs: attemptMs + waitMs,
      timeoutMs: timeoutMs + waitMs,
      signal,
    }
    const send = unary(service, method, request)
    return this.withShellErrors(() =>
      sendRequest(engine, requestOptions, async (link, timeoutMs, signal, number) => {
        const attempt = await send(link, timeoutMs, signal, number)
        if (attempt.ok || attempt.failure.isFromNode) this.address = link.address
        return attempt
      }),
    )
  }

  /** Makes an administrative call. Each one can be repeated, so it is retried like a read. */
  admin<Rpc extends AdminRpc>(
    rpc: Rpc,
    request: RequestOf<Rpc>,
    attemptMs?: number,
  ): Promise<ResponseOf<Rpc>> {
    return this.call(
      'read',
      AdminClient,
      methodOf(rpc),
      request,
      attemptMs,
      isChange(rpc),
      waitMsOf(rpc, request),
    )
  }

  /** Runs one command. A write is applied at most once, however often it is retried. */
  run(command: string, args: readonly Argument[]): Promise<CommandResponse> {
    return this.withShellErrors(async () => {
      const { response, address } = await executeCommand(this.engine, this.callOf(command, args))
      this.address = address
      return response
    })
  }

  /** Like `run`, for commands that take effect in this order and share round trips. Each succeeds or fails by itself. */
  runInOrder(commands: readonly CommandLine[]): Promise<CommandResponse>[] {
    const started = this.withShellErrors(async () => {
      const { PipelineOrder } = await import('../../../client/commands/pipeline-order.ts')
      const order = new PipelineOrder(this.engine)
      return commands.map(({ name, args }) =>
        order.execute(this.callOf(name, args)).then(
          ({ response }) => response,
          (error: unknown) => Promise.reject(shellError(error, this.signal)),
        ),
      )
    })
    return commands.map((_, i) => started.then(responses => responses[i]!))
  }

  private callOf(command: string, args: readonly Argument[]): CallSpec {
    const { timeoutMs, signal } = this
    const name = command.toUpperCase()
    const { access, keys } = factsOf(name)
    const bytes = args.map(each => Buffer.from(each as string))
    const call = { command: name, args: bytes, access, keys: keysAmong(bytes, keys), timeoutMs, signal }
    return { ...call, isStale: false, isOrdered: false }
  }

  /** A client for one or two calls. */
  async client(): Promise<Client<Buffer>> {
    await this.withShellErrors(async () => {})
    return await this.clientWith(this.signal)
  }

  /**
   * A client for many or long calls. It routes to leaders and follows leader changes. Ctrl-C does not abort its calls.
   * Its watches and consumers wait for an unreachable cluster, because an import or a mirror must outlast an outage.
   */
  async connected(unreachableMs = Number.POSITIVE_INFINITY): Promise<Client<Buffer>> {
    await this.withShellErrors(() => this.engine.nodes.connect(0, this.signal, unreachableMs))
    return await this.clientWith(null)
  }

  /** Like `connected`, for a subcommand that only prints what arrives. It fails when the cluster stays unreachable. */
  listening(): Promise<Client<Buffer>> {
    this.identity.followsReplacement = true
    return this.connected(Math.max(this.timeoutMs, unreachableMsDefault))
  }

  /** The client is imported lazily, because most subcommands make only one call. */
  private async clientWith(signal: AbortSignal | null): Promise<Client<Buffer>> {
    const { clientOf } = await import('../../../client/client.ts')
    return clientOf(this.engine, { timeoutMs: this.timeoutMs, signal, isStale: false, decode: decodeBytes })
  }

  /** A connection to a node that responds, preferably the leader for `key`. */
  link(key: Buffer | null = null): Promise<NodeLink> {
    return this.withShellErrors(
      async () => (await this.engine.nodes.nodeFor(key, null)) ?? (await this.link()),
    )
  }

  /** Converts the status of a streaming call on this link. */
  errorOf(status: ServiceError, link: NodeLink): Error {
    const failure = statusFailure(status, link.address)
    if (!failure.isFromNode) link.suspect()
    return errorOf(failure)
  }

  /** A connection to a specific node. The caller must close it. */
  linkTo(address: string): NodeLink {
    const { security } = this
    return new NodeLink(address, { security, userAgent: agentOf('cli'), retry: engineDefaults.retry })
  }

  /** Fails all calls in flight and all later calls. */
  close(): void {
    void this.engine.destroy()
    for (const other of this.opened) other.close()
  }

  /** Converts errors for the CLI. If no node responds, the call fails immediately, regardless of --timeout. */
  private async withShellErrors<Response>(work: () => Promise<Response>): Promise<Response> {
    try {
      await this.engine.nodes.reach(0, this.signal)
      return await work()
    } catch (error) {
      throw shellError(error, this.signal)
    }
  }
}

/** Runs a subcommand's work and returns its exit status, 0 by default. See `timeoutOption` for `fallbackMs`. */
export async function withNodes(
  input: Input,
  shell: Shell,
  work: (nodes: Nodes) => Promise<unknown>,
  fallbackMs = defaultTimeoutMs,
): Promise<number> {
  const nodes = Nodes.from(input, shell, fallbackMs)
  try {
    const code = await work(nodes)
    return typeof code === 'number' ? code : exitCodes.done
  } catch (error) {
    throw shellError(error, shell.signal)
  } finally {
    nodes.close()
  }
}

interface ClusterSubcommand extends Omit<Subcommand, 'run'> {
  /** May return the exit status. */
  run(nodes: Nodes, input: Input, shell: Shell): Promise<unknown>
}

/** Defines a subcommand that connects to a cluster. It gets the options for the connection and the output. */
export function clusterSubcommand({ options, run, ...description }: ClusterSubcommand): Subcommand {
  return {
    ...description,
    options: { ...options, ...outputOption, ...connectionOptions },
    run: (input, shell) => withNodes(input, shell, nodes => run(nodes, input, shell)),
  }
}

/** Like `withNodes`, for a subcommand that has `databaseOption`. */
export function withDatabase(
  input: Input,
  shell: Shell,
  work: (nodes: Nodes) => Promise<unknown>,
): Promise<number> {
  const database = databaseOf(input, shell)
  return withNodes(input, shell, async nodes => work(await nodes.inDatabase(database)))
}

export function withClient(
  input: Input,
  shell: Shell,
  work: (client: Client<Buffer>) => Promise<void>,
): Promise<number> {
  return withNodes(input, shell, async nodes =>
    work((await nodes.listening()).with({ signal: shell.signal })),
  )
}

/** Aborts `ms` after `signal`, so that calls in flight can still complete when a subcommand is interrupted. */
export function delayedSignal(signal: AbortSignal, ms: number): AbortSignal {
  const late = new AbortController()
  const onAbort = () => void setTimeout(() => late.abort(signal.reason), ms).unref()
  if (signal.aborted) onAbort()
  else signal.addEventListener('abort', onAbort, { once: true })
  return late.signal
}
