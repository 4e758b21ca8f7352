import { RoundhouseError } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component, every, type Part } from '../part.ts'
import { callNode, callPeer, type DigestRequest, type DigestResponse } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import type { ReplicaDigest, VerifyResult } from './ports.ts'

/**
 * Checks that the replicas of a shard hold the same rows. The leader commits a VERIFY entry, and each replica
 * checkpoints exactly at that entry and records a digest of its rows. All digests thus describe the same point in the
 * log, while the shard keeps serving. Applying entries is deterministic, so a replica that differs from the majority is
 * corrupt or has hit a bug, and it is quarantined and replaced. Without a majority, nothing is changed.
 */
export interface VerifierOptions extends NodeContext {
  /** The interval between automatic verifications of a shard. 0 disables them. */
  readonly intervalMs: number
}

const requestTimeoutMs = 2_000
const pollMs = 100
/** A replica that has no digest after this time is left out. */
const digestWaitMsMax = 30_000
/** A replica whose node does not respond for this long is left out. */
const silenceMs = 3_000
/** How often a node checks whether a shard that it leads is due. */
const dueCheckMs = 10_000

export class Verifier extends Component<VerifierOptions> implements Part {
  readonly periodic = [every(dueCheckMs, () => this.verifyDue())]
  /** The time of the next verification for each group that this node leads. */
  private readonly due = new Map<number, number>()
  private isVerifying = false

  /** Verifies a shard, or the meta shard, on its leader. Rejects with NOT_LEADER or with the error of the peer call. */
  async verify(group: number, hops = 0): Promise<VerifyResult> {
    const { host, peers, leaderOf, addressOf, nodeId } = this.options
    const replica = host.group(group)
    if (replica?.isLeader) return this.verifyLocally(replica)
    const leader = leaderOf(group)
    const address = leader === null || leader === nodeId || hops > 0 ? null : addressOf(leader)
    if (address === null) throw new RoundhouseError('NOT_LEADER', { shard: group, leader, address: null })
    return callPeer(peers, address, 'verify', { group }, 2 * digestWaitMsMax)
  }

  /** Starts the verification of one shard that is due. Each shard has its own schedule. */
  verifyDue(): void {
    const { intervalMs, clock, random, host, log } = this.options
    if (intervalMs === 0 || this.isVerifying) return
    const now = clock.now()
    for (const replica of host.all()) {
      if (!replica.isLeader) {
        this.due.delete(replica.group)
        continue
      }
      const dueMs = this.due.get(replica.group)
      // The time of the last verification is not stored, so the first one is at a random point in the interval.
      if (dueMs === undefined) this.due.set(replica.group, now + random.next() * intervalMs)
      else if (dueMs <= now) {
        this.due.set(replica.group, now + intervalMs)
        this.isVerifying = true
        this.verifyLocally(replica)
          .catch((error: Error) =>
            log.info('verification skipped', { group: replica.group, why: error.message }),
          )
          .finally(() => {
            this.isVerifying = false
          })
        return
      }
    }
  }

  /** The local replica's digest at an entry, or the reason why there is none. */
  digestAt({ group, replica: id, index }: DigestRequest): DigestResponse {
    const replica = this.options.host.replica(id)
    if (replica === undefined || replica.group !== group) return { state: 'unknown' }
    if (replica.halted !== null) return { state: 'quarantined' }
    if (replica.marks.verified?.index === index)
      return { state: 'given', digest: replica.marks.verified.digest }
    if (replica.appliedIndex < index || replica.marks.isPending(index)) return { state: 'waiting' }
    return { state: 'passed' }
  }

  private async verifyLocally(replica: Replica): Promise<VerifyResult> {
    const { host, log, clock } = this.options
    const index = replica.proposeVerify()
    host.touch(replica)
    const { group, configuration } = replica
    if (index === null) throw replica.notLeader()
    const untilMs = clock.now() + digestWaitMsMax
    const replicas = await Promise.all(
      configuration.members.map(async ({ node, replica: id }): Promise<ReplicaDigest> => {
        const response = await this.digestOf(node, { group, replica: id, index }, untilMs)
        return response.state === 'given'
          ? { node, replica: id, state: 'equal', digest: response.digest }
          : { node, replica: id, state: response.state, digest: null }
      }),
    )
    const result = compareDigests(group, index, replicas)
    if (result.verdict === 'differs') {
      log.error('replicas of a shard differ', { group, index, replicas: result.replicas })
      for (const odd of result.replicas.filter(each => each.state === 'odd'))
        await this.quarantine(odd, result)
    }
    return result
  }

  private async digestOf(node: string, request: DigestRequest, untilMs: number): Promise<DigestResponse> {
    const { nodeId, clock, addressOf, isDown } = this.options
    let respondedAtMs = clock.now()
    for (;;) {
      let response: DigestResponse = { state: 'silent' }
      if (node === nodeId) response = this.digestAt(request)
      else if (addressOf(node) === null || isDown(node)) return response
      else
        response = await callNode(this.options, node, 'digest', request, requestTimeoutMs).catch(
          () => response,
        )
      const now = clock.now()
      if (response.state !== 'silent') respondedAtMs = now
      const isOver =
        response.state === 'silent' ? now - respondedAtMs >= silenceMs : response.state !== 'waiting'
      if (isOver || now >= untilMs) return response
      await sleep(clock, pollMs)
    }
  }

  private async quarantine(
    { node, replica }: ReplicaDigest,
    { shard: group, index }: VerifyResult,
  ): Promise<void> {
    if (node === this.options.nodeId) return this.halt({ group, replica, index })
    await callNode(this.options, node, 'odd', { group, replica, index }, requestTimeoutMs).catch(() => {
      // The next verification will find the same difference.
    })
  }

  /** Quarantines the local replica, which differed from the majority at that entry. */
  halt({ group, replica: id, index }: DigestRequest): void {
    const replica = this.options.host.replica(id)
    // Act only on a digest that this node reported for exactly that entry.
    if (replica === undefined || replica.group !== group || replica.marks.verified?.index !== index) return
    replica.halt(`its rows differ from those of the other replicas at entry ${index}`)
    this.options.host.touch(replica)
  }
}

/** Compares the digests. One is considered correct if more than half of the responding replicas agree on it. */
function compareDigests(group: number, index: number, replicas: readonly ReplicaDigest[]): VerifyResult {
  const given = replicas.filter(each => each.digest !== null)
  const agreeing = [...groupBy(given, ({ digest }) => JSON.stringify(digest)).values()]
  if (agreeing.length <= 1) {
    const verdict = given.length === replicas.length ? 'equal' : 'incomplete'
    return { shard: group, index, verdict, replicas }
  }
  const majority = agreeing.find(({ length }) => length * 2 > given.length) ?? null
  const compared = replicas.map((each): ReplicaDigest => {
    if (each.digest === null || majority?.includes(each)) return each
    return { ...each, state: majority === null ? 'disputed' : 'odd' }
  })
  return { shard: group, index, verdict: 'differs', replicas: compared }
}
