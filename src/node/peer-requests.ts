import { RoundhouseError } from '../errors.ts'
import { type JoinRequest, metaCommands } from '../metadata/commands.ts'
import { levelOfNode } from '../metadata/feature-level.ts'
import { expectedOf, type RegisteredNode } from '../metadata/metadata.ts'
import type { Host } from '../shard/host.ts'
import type { Controller } from './cluster/controller.ts'
import type { ClusterAnswer, JoinAnswer, Membership } from './cluster/membership.ts'
import type { DigestRequest, Verifier } from './cluster/verifier.ts'
import type { Identity } from './ports.ts'
import { requireJoined } from './require.ts'

/** Answers a method of its own, or gives null for one that it does not know. */
interface Answerer {
  answer(method: string, request: unknown): Promise<unknown> | null
}

interface PeerRequestsOptions {
  readonly host: Host
  readonly controller: Controller
  readonly membership: Membership
  readonly verifier: Verifier
  readonly answerers: readonly Answerer[]
  /** Whether this node's register shows all members. */
  readonly isRegisterCurrent: () => boolean
}

/**
 * The requests of other nodes, JSON in and out, and the check of who may send them. Strangers may ask for the cluster's id and
 * to join; everything else is for members.
 */
export class PeerRequests {
  private readonly options: PeerRequestsOptions

  constructor(options: PeerRequestsOptions) {
    this.options = options
  }

  /** Throws when the node may not send Raft messages. */
  admit({ clusterId, nodeId, storeId }: Identity): void {
    const { controller, isRegisterCurrent } = this.options
    this.checkCluster(clusterId)
    const { register } = controller
    // A joiner has no register before its first messages: it can check only the cluster's id.
    if (register === null) return
    const known = register.nodes.find(node => node.nodeId === nodeId)
    if (known === undefined) {
      // This copy of the register may be older than the caller's admission; the caller may even lead the meta shard, if it
      // joined while this node was down.
      if (isRegisterCurrent()) throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
      return
    }
    if (known.state === 'left') throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
    if (known.storeId !== storeId)
      throw new RoundhouseError('STORE_MISMATCH', {
        node: nodeId,
        registered: known.storeId,
        offered: storeId,
      })
  }

  private checkCluster(theirs: string): void {
    const { clusterId } = this.options.membership
    if (clusterId === null || theirs !== clusterId)
      throw new RoundhouseError('WRONG_CLUSTER', { ours: clusterId ?? 'none yet', theirs })
  }

  async answer(from: Identity, method: string, body: string): Promise<string> {
    const request = parse(body)
    if (method === 'cluster') return JSON.stringify(this.clusterFor(from))
    if (method === 'join') {
      const joiner = request as JoinRequest
      // A certificate is valid for one node only.
      if (joiner.nodeId !== from.nodeId)
        throw new RoundhouseError('INVALID_ARGUMENT', {
          what: 'join request',
          accepted: 'the asker’s own id',
        })
      return JSON.stringify(await this.join(joiner))
    }
    // It may have been a member that lost its volume: the caller asks another node soon.
    requireJoined(this.options.membership.clusterId)
    this.checkCluster(from.clusterId)
    const answer = await this.answerMember(method, request)
    return answer === undefined ? '{}' : JSON.stringify(answer)
  }

  private async answerMember(method: string, request: object): Promise<unknown> {
    const { host, controller, verifier, answerers } = this.options
    switch (method) {
      case 'meta': {
        const { command, request: inner } = request as { command: string; request: unknown }
        if (!metaCommands.has(command)) throw new RoundhouseError('UNKNOWN_COMMAND', { command })
        return controller.execute(command, inner, 1)
      }
      case 'verify':
        return verifier.verify((request as { group: number }).group, 1)
      case 'digest':
        return verifier.digestAt(request as DigestRequest)
      case 'odd':
        return verifier.halt(request as DigestRequest)
      case 'transfer': {
        const { group, to } = request as { group: number; to: string }
        return controller.transfer(group, to)
      }
      case 'snapshot-failed': {
        const { group, receiver } = request as { group: number; receiver: number }
        const replica = host.group(group)
        if (replica?.isLeader) host.snapshotter.failed(replica, receiver)
        return
      }
    }
    for (const answerer of answerers) {
      const answer = answerer.answer(method, request)
      if (answer !== null) return answer
    }
    throw new RoundhouseError('UNKNOWN_COMMAND', { command: method })
  }

  private clusterFor(from: Identity): ClusterAnswer {
    const { controller, membership } = this.options
    const known = controller.register?.nodes.find(node => node.nodeId === from.nodeId)
    const hasLeft = known?.storeId === from.storeId && known.state === 'left'
    return { clusterId: membership.clusterId, hasLeft }
  }

  private async join(request: JoinRequest): Promise<JoinAnswer> {
    const { controller, membership } = this.options
    requireJoined(this.options.membership.clusterId)
    const { nodeId, storeId, peerAddress, clientAddress, zone } = request
    for (const field of [nodeId, storeId, peerAddress, clientAddress, zone])
      if (typeof field !== 'string' || field.length > 300)
        throw new RoundhouseError('INVALID_ARGUMENT', {
          what: 'join request',
          accepted: 'node, store, addresses, zone',
        })
    const expected = expectedOf(request.expected)
    const level = levelOfNode(request)
    const joiner: JoinRequest = { nodeId, storeId, peerAddress, clientAddress, zone, level, expected }
    const node = await controller.execute<RegisteredNode>('META.JOIN', joiner)
    const nodes = controller.register?.nodes.filter(each => each.state !== 'left') ?? []
    return { clusterId: membership.clusterId!, node, nodes }
  }
}

function parse(body: string): object {
  try {
    const value: unknown = JSON.parse(body)
    if (typeof value === 'object' && value !== null) return value
  } catch {}
  throw new RoundhouseError('INVALID_ARGUMENT', { what: 'question', accepted: 'a JSON object' })
}
