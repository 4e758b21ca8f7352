/**
 * A rolling upgrade starts from the previous release. A node of an older release could misread this node's calls and entries, so the two
 * nodes are kept apart as if the network were partitioned, which Raft tolerates. Nothing is lost, and the old node returns once it is
 * upgraded. In the table, "it" is the old node.
 *
 *   from it   Its heartbeats are rejected. Before 0.13.0 they name no addressee, and neither do its Raft frames, which are rejected
 *             too. The frames of later releases are understood, but get no response, so this node is in none of its quorums.
 *   to it     Once it has responded to a heartbeat with its version, it gets nothing but further heartbeats.
 */
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Logger } from '../../base/lib/logger.ts'
import type { MemberRecord } from '../../core/gossip/member.ts'
import { framesPath, heartbeatPath } from './addressee.ts'

/** The release of `levelMin`. */
const peerVersionMin = '0.15.0'

/**
 * Returns the error for a Raft frame or a heartbeat without an addressee, which shows an old release. Other calls may lack an addressee in
 * any release, if the caller does not know which node has the address.
 */
export function oldCallerError(path: string, addressee: string | undefined): RoundhouseError | null {
  if (addressee !== undefined || (path !== framesPath && path !== heartbeatPath)) return null
  return callerError()
}

/** Throws if the version that the sender of a heartbeat reports is too old. */
export function requireRelease(version: string | undefined): void {
  if (version !== undefined && isOld(version)) throw callerError()
}

const isOld = (version: string) => version.localeCompare(peerVersionMin, 'en', { numeric: true }) < 0

const callerError = () =>
  new RoundhouseError('UNSUPPORTED_RELEASE', { what: `the caller runs a release before ${peerVersionMin}` })

/** The TypeScript client before 0.15.0 would let a write pass an earlier one of the same key when the shards double. */
export const isOldClient = (userAgent = ''): boolean =>
  /roundhouse-client\/0\.(?:\d|1[0-4])\./.test(userAgent)

/** Those clients know this code, and report it at once as a definite failure. */
export const oldClientError = (): RoundhouseError =>
  invalid(
    'TypeScript client',
    'release 0.15.0 or later, because older ones can reorder writes: upgrade the client',
  )

export class OldReleases {
  private readonly log: Pick<Logger, 'error'>
  /** By address. */
  private readonly reasons = new Map<string, string>()

  constructor(log: Pick<Logger, 'error'>) {
    this.log = log
  }

  /** Records whether the node that has responded at the address runs a release that is too old. */
  note(address: string, { nodeId, version }: Pick<MemberRecord, 'nodeId' | 'version'>): void {
    // Releases before 0.5 report no version.
    if (version !== undefined && !isOld(version)) {
      this.reasons.delete(address)
      return
    }
    const what = `${nodeId} runs ${version === undefined ? `a release before ${peerVersionMin}` : `release ${version}`}`
    const { message } = new RoundhouseError('UNSUPPORTED_RELEASE', { what })
    if (this.reasons.get(address) !== message) this.log.error(message, { address })
    this.reasons.set(address, message)
  }

  /** The error of a call to the address, or null if it may be sent. */
  errorAt(address: string): RoundhouseError | null {
    const why = this.reasons.get(address)
    return why === undefined ? null : new RoundhouseError('UNREACHABLE', { address, why })
  }

  has(address: string): boolean {
    return this.reasons.has(address)
  }
}
