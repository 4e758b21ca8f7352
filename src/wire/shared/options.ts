import type { Clock } from '../../base/lib/clock.ts'
import type { Durations } from '../../base/lib/durations.ts'
import type { Rejection } from '../../base/net/rejections.ts'
import type { CertificateWatch } from '../../base/net/tls/certificate-watch.ts'
import type { NodeCertificates } from '../../base/net/tls/node-certificates.ts'
import type { ShardRates } from '../../cluster/node/control/ports.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import type { Pauses } from '../../cluster/node/pauses.ts'
import type { Identity, PeerService } from '../../cluster/node/ports.ts'
import type { Paused } from '../../cluster/node/routing/pause.ts'
import type { ReplyBudget } from '../../cluster/node/routing/reply-budget.ts'
import type { SlowLog } from '../../cluster/node/slow-log/slow-log.ts'
import type { AccessControl } from '../auth/access.ts'
import type { Members } from '../auth/members.ts'
import type { Restriction } from '../auth/rules/rights.ts'
import type { IsTrusted } from '../auth/trusted-networks.ts'
import type { AdvertiseSettings } from './advertised.ts'
import type { NodeLoad } from './fair-shares.ts'

/** The options of `createServer`. The protocols do not get the unrestricted node or the security settings among them. */
export interface ServerOptions extends Omit<ProtocolOptions, 'node'> {
  readonly service: NodeService
  readonly peerService: PeerService
  /** Enables TLS. If they include a CA, callers are identified by their certificates. */
  readonly certificates?: CertificateWatch<NodeCertificates>
  /** The users, rules and peer secrets. Without users or rules, every client that is admitted may do everything. */
  readonly access?: AccessControl
  /** Admits callers without credentials. Defaults to direct connections over loopback. */
  readonly isTrusted?: IsTrusted
  /** Every connection to this port counts as a proxy's. */
  readonly balancerPort?: number
  readonly members?: Members
  /** Called for rejected calls and connections, with a rate limit. */
  readonly onRejected?: (rejection: Rejection) => void
  /** The process's limit of open files and sockets, if it has one. */
  readonly openFilesMax?: number | null
  /** While it returns true, a client's next requests wait for its earlier ones. */
  readonly isShortOfMemory?: () => boolean
  /** Like `isShortOfMemory`, for a node that has enough calls in flight. */
  readonly isFull?: () => boolean
  /** Holds requests back while the node wakes from a pause. */
  readonly pauses?: Pick<Pauses, 'isWaking' | 'hold' | 'extend'>
  /** Counts the responses that connections hold, and reviews their readers. */
  readonly replies?: Pick<ReplyBudget, 'charge' | 'noteEncoding' | 'setReaders'>
  /** Decides how much work pipelines may have in flight. */
  readonly load?: NodeLoad
  /** The number of nodes in the cluster. Defaults to 1. */
  readonly nodeCount?: () => number
  /** Returns the error for clients while a restore holds them off. */
  readonly restoreHold?: () => Error | null
  /** While it is on, the requests of clients wait instead of getting that error. */
  readonly clientHold?: Paused
  /** Without it, every client is told the client addresses of the nodes. */
  readonly advertise?: AdvertiseSettings
  /** The operations that no caller may run. */
  readonly forbidden?: readonly Restriction[]
  /** Overrides of `connectionLimits`. */
  readonly limits?: Partial<ConnectionLimits>
}

/** What a protocol may know about the node without a caller: no user data, and nothing that changes stored state. */
export type NodeView = Pick<
  NodeService,
  | 'nodeId'
  | 'status'
  | 'sharding'
  | 'isHealthy'
  | 'isServing'
  | 'checkStop'
  | 'claimStop'
  | 'announceTermination'
  | 'scripts'
> & { readonly databases: Pick<NodeService['databases'], 'status'> }

/** What a protocol gets. It reaches data only through the principal of a request (auth/principal.ts). */
export interface ProtocolOptions {
  readonly node: NodeView
  /**
   * Whether the command takes keys. An empty key is passed on to such a command, so that its error names the problem.
   */
  readonly isKeyed: (command: string) => boolean
  /** The `message_timeout` setting: the longest that a call may wait. */
  readonly messageTimeoutMs: number
  /** For SLOWLOG and LATENCY, which check the caller's rights themselves. */
  readonly slowLog: SlowLog
  readonly clock: Clock
  /** Called with errors other than RoundhouseError, which are bugs. The caller gets INTERNAL. */
  readonly onUnexpected: (error: unknown) => void
  /** This node's identity. With it, this node rejects a call that a peer has addressed to a different node. */
  readonly identity?: () => Identity
  /** Called if a heartbeat for this node's ID comes from a caller that is not admitted as a peer. */
  readonly onDeniedHeartbeat?: (from: string) => void
  /** Whether this is the first process with its data directory. */
  readonly isNewNode?: boolean
  /** Host names that HTTP requests may use besides those of the members. `.example.com` covers all subdomains. */
  readonly allowedHosts?: readonly string[]
  /** The measurements that `/metrics` reports besides the node's counters. */
  readonly measured?: Measured
  /** The size and the free space of the data directory's file system. */
  readonly diskSpace?: () => { readonly totalBytes: number; readonly usableBytes: number }
  /** Whether the nodes at these peer addresses reject this node's credentials. */
  readonly isLockedOut?: (addresses: readonly string[]) => Promise<boolean>
  /** Whether the commands of a Redis connection keep their order only in each shard. */
  readonly hasUnorderedPipelines?: boolean
  /** Defaults to `loggerheadLimits`. */
  readonly loggerhead?: LoggerheadLimits
  /** Defaults to `kafkaSettings`. */
  readonly kafka?: KafkaSettings
  /** Defaults to `sentinelSettings`. */
  readonly sentinel?: SentinelSettings
}

export interface SentinelSettings {
  /** The master names that are listed besides `db1` to `db15`. */
  readonly names: readonly string[]
  readonly heartbeatIntervalMs: number
  /** Whether a node has announced its shutdown. */
  readonly isStopping: (nodeId: string) => boolean
  /** Notifies the other nodes that a Sentinel client has queried this one. */
  readonly announceQueried: () => void
  readonly isAnyPeerQueried: () => boolean
}

export const sentinelSettings: SentinelSettings = {
  names: ['mymaster'],
  heartbeatIntervalMs: 1_000,
  isStopping: () => false,
  announceQueried: () => {},
  isAnyPeerQueried: () => false,
}

export interface KafkaSettings {
  readonly autoCreatesTopics: boolean
  readonly defaultPartitions: number
  /** How long the first rebalance of an empty group waits for another member. */
  readonly groupDelayMs: number
  /** For members of the consumer protocol, which cannot choose their own. */
  readonly sessionTimeoutMs: number
}

export const kafkaSettings: KafkaSettings = {
  autoCreatesTopics: true,
  defaultPartitions: 1,
  groupDelayMs: 500,
  sessionTimeoutMs: 45_000,
}

/** The limits of each Loggerhead port. */
export interface LoggerheadLimits {
  readonly connectionsMax: number
  /** A client that has ended its input is disconnected if it reads no response for this long. */
  readonly eofWaitMs: number
}

export const loggerheadLimits: LoggerheadLimits = { connectionsMax: 1_000, eofWaitMs: 30_000 }

export interface Measured {
  /** Latencies by command. */
  readonly commands: Durations
  /** Commands that failed, by kind of error. */
  readonly failures: ReadonlyMap<string, number>
  /** Writes that their shard's leader did not commit, by kind of error. */
  readonly proposalFailures: ReadonlyMap<string, number>
  /** Durations of journal syncs, of applying committed entries, and of checkpoints. They have no labels. */
  readonly syncs: Durations
  readonly applies: Durations
  readonly checkpoints: Durations
  /** How long calls waited for data that was not in memory, by kind. */
  readonly coldWaits: Durations
  /** The recent work of this node for each shard that had any. */
  readonly shardRates: () => readonly ShardRates[]
  /** Durations by snapshot step. */
  readonly snapshots: Durations
  /** Latencies of Kafka requests by API. The Kafka protocol records them here. */
  readonly kafkaRequests: Durations
  readonly release: string
}

/** The resources that connections may use. See connections.ts and connection-table.ts. */
export interface ConnectionLimits {
  /** Client connections on all ports together. See also `reservedConnections`. */
  readonly connectionsMax: number
  /** The time allowed for the TLS handshake and the first request. */
  readonly handshakeMsMax: number
  /** Unread and expected responses of one connection. Beyond it, its calls wait. */
  readonly unreadBytesMax: number
  /** A connection that takes nothing for this long is closed, if memory for replies is short (slow-readers.ts). */
  readonly unreadMsMax: number
  /** The large requests that all nodes together read and run at a time. Beyond it, senders wait (request-budget.ts). */
  readonly requestBytesMax: number
  /**
   * A client that stops this long in the middle of a request is disconnected, if others wait for that memory.
   * So is a node that is over `connectionBytesMax` and takes no response.
   */
  readonly stalledMsMax: number
  /** The memory that one connection may hold. Beyond it, the connection is closed. */
  readonly connectionBytesMax: number
  /** The memory that all connections may hold. Beyond it, those that do not read are closed, and then the largest. */
  readonly allBytesMax: number
}

export const connectionLimits: ConnectionLimits = {
  connectionsMax: 10_000,
  handshakeMsMax: 10_000,
  unreadBytesMax: 16 * 1024 * 1024,
  unreadMsMax: 5_000,
  requestBytesMax: 128 * 1024 * 1024,
  stalledMsMax: 10_000,
  connectionBytesMax: 256 * 1024 * 1024,
  allBytesMax: 512 * 1024 * 1024,
}

/**
 * The limit of client connections for a process with this many descriptors. Half of them are kept for the node's files
 * (journal, state, active partitions, snapshots), its connections to other nodes, and the reserved connections.
 */
export function connectionsWithin(openFilesMax: number | null): number {
  const { connectionsMax } = connectionLimits
  return openFilesMax === null ? connectionsMax : Math.min(connectionsMax, Math.floor(openFilesMax / 2))
}

/** Connections beyond `connectionsMax` that only other nodes, probes and administration may use. */
export function reservedConnections(connectionsMax: number): number {
  return Math.min(512, Math.floor(connectionsMax / 8))
}
