import { callPeer, type PeerMethod, type PeerRequest, type PeerResponse } from '../peer-methods.ts'
import type { Peers } from '../ports.ts'
import type { NodeContext } from './context.ts'

export interface LongPollsOptions extends Pick<NodeContext, 'candidates' | 'addressOf' | 'isSilent'> {
  readonly peers: Pick<Peers, 'ask'>
}

interface Open {
  readonly shard: number
  readonly node: string
  /** The presumed leader when it was asked. */
  readonly likeliest: string | undefined
  readonly giveUp: () => void
}

/**
 * Long polls to other nodes: answered when something happens there, or after many seconds. A poll is given up early when its
 * node falls silent, or when another one leads the shard: a node that is cut off would be waited for all that time.
 */
export class LongPolls {
  private readonly options: LongPollsOptions
  private readonly open = new Set<Open>()

  constructor(options: LongPollsOptions) {
    this.options = options
  }

  /** Asks one of the nodes that have a replica, another with each attempt. null: nobody answered. */
  async ask<Name extends PeerMethod>(
    shard: number,
    attempt: number,
    method: Name,
    request: PeerRequest<Name>,
    timeoutMs: number,
  ): Promise<PeerResponse<Name> | null> {
    const { candidates, addressOf, isSilent, peers } = this.options
    const all = candidates(shard)
    const heard = all.filter(node => !isSilent(node))
    const nodes = heard.length > 0 ? heard : all
    const node = nodes[attempt % Math.max(1, nodes.length)]
    const address = node === undefined ? null : addressOf(node)
    if (node === undefined || address === null) return null
    return new Promise(resolve => {
      const settle = (answer: PeerResponse<Name> | null) => {
        this.open.delete(question)
        resolve(answer)
      }
      const question = { shard, node, likeliest: all[0], giveUp: () => settle(null) }
      this.open.add(question)
      callPeer(peers, address, method, request, timeoutMs).then(settle, () => settle(null))
    })
  }

  /** Gives up polls that are pointless; to be called periodically while any is open. */
  review(): void {
    const { candidates, isSilent } = this.options
    for (const { shard, node, likeliest, giveUp } of this.open)
      if (isSilent(node) || candidates(shard)[0] !== likeliest) giveUp()
  }
}
