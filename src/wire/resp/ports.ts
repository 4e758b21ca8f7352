/**
 * What a connection needs from its dispatcher, its transaction and its tracking. They need the connection in turn, so
 * it is the type parameter `Client` here. The classes that implement these ports document their members.
 */

import type { SequenceNumber } from '../../base/api/sessions.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Call } from '../../cluster/node/ports.ts'
import type { SlowLog } from '../../cluster/node/slow-log/slow-log.ts'
import type { Trace } from '../../cluster/node/slow-log/trace.ts'
import type { Command, Reply } from '../../core/commands/command.ts'
import type { redisCommand } from '../../core/commands/redis/call.ts'
import type { RedisCommandInfo } from '../../core/commands/redis/facts.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import type { Connections } from '../shared/connections.ts'
import type { ShardFinder } from '../shared/look-ahead.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { ConcurrencyClass } from '../shared/pipeline.ts'
import type { ClientTotals } from './client-totals.ts'
import type { ClusterMap } from './cluster-map.ts'
import type { CommandStats } from './command-stats.ts'
import type { ExpiryCounts } from './expiry-counts.ts'
import type { KeyCall } from './key-call.ts'
import type { WatchSet } from './multi/watch-set.ts'
import type { Sentinel } from './sentinel/sentinel.ts'

/** How the node appears to a client: as one server that has all keys, as a member of a Redis Cluster, or as a sentinel. */
export type RedisMode = 'standalone' | 'cluster' | 'sentinel'

/** The concurrency group of scripts across shards on a connection whose order is not total (concurrency.ts). */
export const scriptsAcrossGroup = 'scripts across shards'

/** A command's name, with what it refers to. The dispatcher looks it up once per request. */
export interface CommandName {
  /** In upper case. */
  readonly name: string
  /** The command that runs on a shard. */
  readonly command: Command | undefined
  /** Whether the protocol layer implements the command itself, which takes precedence. */
  readonly isOwn: boolean
  /** In upper case. */
  readonly subcommands: readonly string[] | undefined
}

export interface RedisRequest {
  readonly kind: 'command'
  /** The command's name as the client wrote it, and in upper case. */
  readonly written: string
  readonly name: string
  /** Null if there is no such command. */
  readonly known: CommandName | null
  readonly args: readonly Buffer[]
  readonly bytes: number
}

/** `pushes` is a reply of several messages. SUBSCRIBE, for example, sends one per channel. */
export type RespReply =
  | RedisValue
  | { readonly kind: 'pushes'; readonly items: readonly (readonly RedisValue[])[] }

export type TrackingMode = 'default' | 'bcast' | 'optin' | 'optout'

export interface TrackingSettings<Client> {
  readonly mode: TrackingMode
  /** Empty unless the mode is `bcast`. */
  readonly prefixes: readonly string[]
  /** The connection that receives the invalidations, or null for this one. */
  readonly redirect: Client | null
  readonly isNoLoop: boolean
}

export type Handler<Client, Result> = (client: Client, args: readonly Buffer[]) => Result | Promise<Result>

/** A command that the protocol layer implements itself. */
export interface LocalCommand<Client> {
  readonly info: RedisCommandInfo
  /** In uppercase, without HELP. */
  readonly subcommands?: readonly string[]
  readonly run: Handler<Client, RespReply>
  /** Runs the command as part of EXEC. If absent, the command cannot be queued. */
  readonly runQueued?: Handler<Client, RedisValue>
}

/** Implemented by dispatcher.ts. */
export interface DispatcherPort<Client> {
  readonly options: ProtocolOptions
  readonly map: ClusterMap
  readonly shards: ShardFinder
  readonly sentinel: Sentinel
  readonly clients: Map<number, Client>
  readonly connections: Connections
  readonly own: ReadonlyMap<string, LocalCommand<Client>>
  readonly commandCount: number
  readonly stats: CommandStats
  readonly totals: ClientTotals
  readonly expiryCounts: ExpiryCounts
  readonly slowLog: SlowLog
  readonly startupBytes: number
  readonly runId: string
  nextId(): number
  lookUp(written: string): CommandName | null
  fullNameOf(request: RedisRequest): string | null
  resetStats(expiredKeys: number): void
  concurrencyOf(client: Client, request: RedisRequest): ConcurrencyClass
  run(client: Client, request: RedisRequest): RespReply | Promise<RespReply> | KeyCall
  execute(client: Client, name: string, args: readonly Bytes[]): Promise<RedisValue>
  call(
    client: Client,
    command: Pick<Command, 'name' | 'access'>,
    args: readonly Bytes[],
    shards?: ReadonlySet<number>,
    trace?: Trace,
  ): Promise<Reply>
  takeSequence(): SequenceNumber | null
  checkRedirect(client: Client, keys: readonly Bytes[]): void
  find(name: string, args: readonly Bytes[]): ReturnType<typeof redisCommand>
  errorText(error: Error): string
}

/** Implemented by transaction.ts. */
export interface TransactionPort<Client> {
  readonly isOneEntry: boolean
  readonly hasScripts: boolean
  readonly length: number
  readonly units: number
  queue(name: string, args: readonly Buffer[], own: LocalCommand<Client> | undefined): RedisValue
  readonly isAborted: boolean
  abort(): void
  checked(check: () => void): void
  exec(watched: WatchSet): Promise<RedisValue>
}

/** Implemented by client-tracking.ts. */
export interface TrackingPort<Client> {
  readonly settings: TrackingSettings<Client>
  readonly isRedirectBroken: boolean
  readonly onRead: Call['onRead']
  isException: boolean
  configure(settings: TrackingSettings<Client>): Promise<void>
  changeUser(): void
  starting(request: RedisRequest): void
  started(): void
  calling(command: string): ((revision: number) => void) | undefined
  unblocked(): void
  close(): void
}
