import type { AccessControl } from '../../auth/access.ts'
import type { Clock } from '../../lib/clock.ts'
import type { Durations } from '../../lib/durations.ts'
import type { Refusal } from '../../net/refusals.ts'
import type { CertificateWatch } from '../../net/tls/certificate-watch.ts'
import type { NodeCertificates } from '../../net/tls/node-certificates.ts'
import type { PeerService, Service } from '../../node/ports.ts'

/** What `createServer` takes. It keeps the unrestricted node and the security settings from the protocols. */
export interface ServerOptions extends Omit<ProtocolOptions, 'node'> {
  readonly service: Service
  readonly peerService: PeerService
  /** Enables TLS. If they include a CA, callers are identified by their certificates. */
  readonly certificates?: CertificateWatch<NodeCertificates>
  /** The users and rules. Without them, every caller that the certificates admit may do everything. */
  readonly access?: AccessControl
  /** Called for rejected calls and connections, with a rate limit. */
  readonly onRefused?: (refusal: Refusal) => void
  /** The process's limit of open files and sockets, if it has one. */
  readonly openFilesMax?: number | null
  /** Overrides of `connectionLimits`. */
  readonly limits?: Partial<ConnectionLimits>
}

/** What a protocol may know about the node without a caller: no user data, and nothing that changes state. */
export type NodeView = Pick<Service, 'nodeId' | 'status' | 'isWell' | 'isServing'>

/** What a protocol gets. It reaches data only through the principal of a request (auth/principal.ts). */
export interface ProtocolOptions {
  readonly node: NodeView
  /** Whether the command has keys: then an empty key reaches it, and it says so by name. */
  readonly isKeyed: (command: string) => boolean
  /** `message_timeout`: no call waits longer. */
  readonly messageTimeoutMs: number
  readonly clock: Clock
  /** Called with errors other than RoundhouseError, which are bugs. The caller gets INTERNAL. */
  readonly onUnexpected: (error: unknown) => void
  /** Names by which browsers may call this node, beside its own and those of all members; `.example.com` for all under it. */
  readonly allowedHosts?: readonly string[]
  /** What `/metrics` has beside the node's own counters. */
  readonly measured?: Measured
  /** Of Loggerhead's ports; those of `loggerheadLimits` where left out. */
  readonly loggerhead?: LoggerheadLimits
}

/** Of each of Loggerhead's ports. */
export interface LoggerheadLimits {
  /** Open at a time. */
  readonly connectionsMax: number
  /** A client that has ended its input is disconnected when it reads no answer for so long. */
  readonly eofWaitMs: number
}

export const loggerheadLimits: LoggerheadLimits = { connectionsMax: 1_000, eofWaitMs: 30_000 }

export interface Measured {
  /** By command. */
  readonly commands: Durations
  /** Commands that failed, by kind of error. */
  readonly failures: ReadonlyMap<string, number>
  /** Writes that their shard's leader did not commit, by kind of error. */
  readonly proposalFailures: ReadonlyMap<string, number>
  /** Of the journal, of applying what was committed, and of checkpoints: under no name. */
  readonly syncs: Durations
  readonly applies: Durations
  readonly checkpoints: Durations
  /** By step. */
  readonly snapshots: Durations
  readonly release: string
}

/** What all that connects may take of this node; see connections.ts. */
export interface ConnectionLimits {
  /** Client connections on all ports together. See also `reservedConnections`. */
  readonly connectionsMax: number
  /** From a connection's first packet to the end of its TLS handshake and HTTP/2's first frame. */
  readonly handshakeMsMax: number
  /** Answers that a connection has not read, and those that its running calls may bring: beyond it, its calls wait. */
  readonly unreadBytesMax: number
  /** Requests and answers that a connection makes this node hold. Beyond it, it is cut. */
  readonly connectionBytesMax: number
  /** The same of all connections. Beyond it, the one that holds most is cut. */
  readonly allBytesMax: number
}

export const connectionLimits: ConnectionLimits = {
  connectionsMax: 10_000,
  handshakeMsMax: 10_000,
  unreadBytesMax: 16 * 1024 * 1024,
  connectionBytesMax: 256 * 1024 * 1024,
  allBytesMax: 512 * 1024 * 1024,
}

/**
 * Connections that a process with so many descriptors may accept. The other half is for what it must not be without: its
 * disk (journal, state, a file for each partition that is written to, snapshots) and its own way to other nodes.
 */
export function connectionsWithin(openFilesMax: number | null): number {
  const { connectionsMax } = connectionLimits
  return openFilesMax === null ? connectionsMax : Math.min(connectionsMax, Math.floor(openFilesMax / 2))
}

/** Connections beyond `connectionsMax` that only other nodes, probes and administration may use. */
export function reservedConnections(connectionsMax: number): number {
  return Math.min(512, Math.floor(connectionsMax / 8))
}
