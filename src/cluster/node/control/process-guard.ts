/**
 * Admits one process per data directory. The directory lock cannot see a copy on another machine, and a copy that starts
 * at another address looks exactly like a node that has moved. The only difference is that the other process responds.
 *
 * A process therefore stays out of gossip until a peer has shown it the address that the cluster has for this node, and it
 * has found no other process there. Peers keep sending Raft messages to the original meanwhile. If both processes were
 * admitted, because one was paused or unreachable, they see each other's gossip records and compare ranks.
 *
 * A process exits only because of a response to its own request. Such a response proves that both were running at the same
 * time, so no restart or delayed message can stop a healthy node. Both cannot exit: a rank never falls, and a process that
 * has lost stops responding.
 */
import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import type { Detector } from '../../../core/gossip/detector.ts'
import { compareVersions, isSuspected, type MemberRecord } from '../../../core/gossip/member.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component } from '../part.ts'
import { callPeer, type ProcessInfo, type ProcessRequest } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'

interface ProcessGuardOptions extends Pick<NodeContext, 'metadata' | 'onFatal'> {
  readonly node: NodeOptions
  readonly detector: Detector
  readonly onAdmitted: () => void
}

const probeTimeoutMs = 1_000
/** Probes of a silent address, unless the cluster already considers the process there down. */
const probesMax = 3
/** How long `status` shows a rejected duplicate. */
const duplicateShownMs = 10 * 60_000

export class ProcessGuard extends Component<ProcessGuardOptions> {
  private readonly id = Math.floor(this.options.node.random.next() * Number.MAX_SAFE_INTEGER)
  /** No other process can have joined with a directory that belongs to no cluster. */
  private isAdmitted = this.options.node.clusterId === null
  private isProbing = false
  private hasLost = false
  private duplicate: { readonly address: string; readonly atMs: number } | null = null

  /** Whether this process may announce its address to other nodes. */
  get mayAnnounce(): boolean {
    if (this.hasLost) return false
    if (this.isAdmitted) return true
    const { metadata, node } = this.options
    return metadata()?.nodes.every(({ nodeId, state }) => nodeId === node.nodeId || state === 'left') === true
  }

  /** The address of a duplicate that this process has recently displaced or kept out. */
  get duplicateAddress(): string | null {
    const { duplicate } = this
    const isRecent = duplicate !== null && this.options.node.clock.now() - duplicate.atMs < duplicateShownMs
    return isRecent ? duplicate.address : null
  }

  /** Checks what another node knows about this one. Call it before the view is merged. */
  observe(view: readonly MemberRecord[], isOwnCluster: boolean): void {
    const { self } = this.options.detector.view
    if (this.isProbing || this.hasLost || view.length === 0) return
    const known = view.find(({ nodeId, storeId }) => nodeId === self.nodeId && storeId === self.storeId)
    if (known !== undefined && known.peerAddress !== self.peerAddress) {
      if (!this.isAdmitted || compareVersions(known, self) > 0)
        void this.probeAndAdmit(known.peerAddress, isSuspected(known.state) ? 1 : probesMax)
      return
    }
    // A peer that does not know this node may need its heartbeats in order to catch up, so it must not be kept waiting.
    const isEvidence = known === undefined ? isOwnCluster : known !== view[0]
    if (this.isAdmitted || !isEvidence) return
    this.admit()
    // A copy may advertise the original's address. Normally this request reaches this very process, so nothing waits for it.
    void this.probe(self.peerAddress, 1)
  }

  /** Handles the `process` method. */
  respond({ storeId, yieldsAt }: ProcessRequest): ProcessInfo {
    if (this.hasLost) throw new RoundhouseError('SHUTTING_DOWN', {})
    const { node } = this.options
    if (yieldsAt !== undefined && storeId === node.storeId) {
      this.duplicate = { address: yieldsAt, atMs: node.clock.now() }
      node.log.error('another process ran with a copy of this data directory and was rejected', {
        address: yieldsAt,
      })
    }
    return this.info()
  }

  private info(): ProcessInfo {
    const { storeId, startCount } = this.options.node
    return { storeId, id: this.id, startCount, isAdmitted: this.isAdmitted }
  }

  private admit(): void {
    if (this.isAdmitted || this.hasLost) return
    this.isAdmitted = true
    this.options.onAdmitted()
  }

  private async probeAndAdmit(address: string, attempts: number): Promise<void> {
    this.isProbing = true
    await this.probe(address, attempts)
    this.isProbing = false
    this.admit()
  }

  private async probe(address: string, attempts: number): Promise<void> {
    const { peers, storeId, peerAddress, nodeId } = this.options.node
    const other = await this.identify(address, attempts)
    if (other?.storeId !== storeId || other.id === this.id) return
    // Whichever process responds at the advertised address is the one that peers reach.
    if (address !== peerAddress && !outranks(other, this.info())) return
    this.hasLost = true
    await callPeer(peers, address, 'process', { storeId, yieldsAt: peerAddress }, probeTimeoutMs).catch(
      () => {
        // Only the other process's log line and the warning in `status` are lost.
      },
    )
    this.options.onFatal(new RoundhouseError('DUPLICATE_NODE', { node: nodeId, address }))
  }

  /** Returns null if nothing responds at the address. */
  private async identify(address: string, attempts: number): Promise<ProcessInfo | null> {
    const { peers, storeId } = this.options.node
    for (let attempt = 1; ; attempt++) {
      try {
        return await callPeer(peers, address, 'process', { storeId }, probeTimeoutMs)
      } catch (error) {
        if (attempt >= attempts || !hasCode(error, 'DEADLINE')) return null
      }
    }
  }
}

/** If two processes were admitted, the one that started later has taken over the Raft traffic and has the newer data. */
function outranks(a: ProcessInfo, b: ProcessInfo): boolean {
  return (Number(a.isAdmitted) - Number(b.isAdmitted) || a.startCount - b.startCount || a.id - b.id) > 0
}
