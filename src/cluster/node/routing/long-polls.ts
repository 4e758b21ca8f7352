import { Component } from '../part.ts'
import { callPeer, type PeerMethod, type PeerRequest, type PeerResponse } from '../peer-methods.ts'
import type { Peers } from '../ports.ts'
import type { NodeContext } from './context.ts'
import type { Contact } from './leader-contact.ts'

export interface LongPollsOptions extends Pick<NodeContext, 'candidates' | 'addressOf' | 'isSilent'> {
  readonly peers: Pick<Peers, 'request'>
  readonly contact: Contact
}

interface Open {
  readonly shard: number
  readonly node: string
  /** The presumed leader when the poll was sent. */
  readonly likeliest: string | undefined
  readonly abandon: () => void
}

/**
 * Long polls to other nodes, which return on an event or after a long timeout. A poll is aborted early if its node goes
 * silent, its replica stalls or the shard's leader changes, so that a partitioned node does not stall it until the timeout.
 */
export class LongPolls extends Component<LongPollsOptions> {
  private readonly open = new Set<Open>()

  /** Polls a node that has a replica, rotating with each attempt. Returns null if there is no response. */
  async poll<Name extends PeerMethod>(
    shard: number,
    attempt: number,
    method: Name,
    request: PeerRequest<Name>,
    timeoutMs: number,
  ): Promise<PeerResponse<Name> | null> {
    const { candidates, addressOf, peers } = this.options
    const all = candidates(shard)
    const responsive = all.filter(node => !this.isUseless(shard, node))
    const nodes = responsive.length > 0 ? responsive : all
    const node = nodes[attempt % Math.max(1, nodes.length)]
    const address = node === undefined ? null : addressOf(node)
    if (node === undefined || address === null) return null
    return new Promise(resolve => {
      const settle = (response: PeerResponse<Name> | null) => {
        this.open.delete(poll)
        resolve(response)
      }
      const poll = { shard, node, likeliest: all[0], abandon: () => settle(null) }
      this.open.add(poll)
      callPeer(peers, address, method, request, timeoutMs).then(settle, () => settle(null))
    })
  }

  /** Aborts polls that can no longer succeed. Must be called periodically while any is open. */
  review(): void {
    const { candidates } = this.options
    for (const { shard, node, likeliest, abandon } of this.open)
      if (this.isUseless(shard, node) || candidates(shard)[0] !== likeliest) abandon()
  }

  /** After a doubling, the polls in flight name shards that no longer exist. */
  abandonAll(): void {
    for (const { abandon } of this.open) abandon()
  }

  private isUseless(shard: number, node: string): boolean {
    return this.options.isSilent(node) || this.options.contact.isAvoided(shard, node)
  }
}
