import type { AccessControl } from '../../auth/access.ts'
import type { Clock } from '../../lib/clock.ts'
import type { Durations } from '../../lib/durations.ts'
import type { Refusal } from '../../net/refusals.ts'
import type { CertificateWatch } from '../../net/tls/certificate-watch.ts'
import type { NodeCertificates } from '../../net/tls/node-certificates.ts'
import type { PeerService, Service } from '../../node/ports.ts'

export interface ServerOptions {
  readonly service: Service
  readonly peerService: PeerService
  /** Whether the command has keys: then an empty key reaches it, and it says so by name. */
  readonly isKeyed: (command: string) => boolean
  /** `message_timeout`: no call waits longer. */
  readonly messageTimeoutMs: number
  readonly clock: Clock
  /** Called with errors other than RoundhouseError, which are bugs. The caller gets INTERNAL. */
  readonly onUnexpected: (error: unknown) => void
  /** Without them there is no TLS. With a CA callers need a certificate of it, and what they may do is judged by that. */
  readonly certificates?: CertificateWatch<NodeCertificates>
  /** Who may do what; absent: every caller that the certificates let in may do everything. */
  readonly access?: AccessControl
  /** Names by which browsers may call this node, beside its own and those of all members; `.example.com` for all under it. */
  readonly allowedHosts?: readonly string[]
  /** Called with calls and connections that were refused for who made them or what they hold: the first ones of a flood. */
  readonly onRefused?: (refusal: Refusal) => void
  /** What `/metrics` has beside the node's own counters. */
  readonly measured?: Measured
  /** Of Loggerhead's ports; those of `loggerheadLimits` where left out. */
  readonly loggerhead?: LoggerheadLimits
  /** Files and sockets that the process may have open; null, or left out: nobody knows a limit. */
  readonly openFilesMax?: number | null
  /** Those of `connectionLimits` that are to be others. */
  readonly limits?: Partial<ConnectionLimits>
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
  /** Open at a time, on all addresses together. Each that goes beyond it is closed at once. */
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
