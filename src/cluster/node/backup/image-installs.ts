import { hasCode, invalid, RoundhouseError } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { isTransferId } from '../../../base/transfer/parts.ts'
import { type Image, imageKinds, isImageKind } from '../../../core/keyspace/rows/image.ts'
import { type ImageChunk, ImageUploads } from '../../shard/catch-up/image-uploads.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component, every, type Part } from '../part.ts'
import { callNode, type ImageRequest, type PeerResponse } from '../peer-methods.ts'
import { requireShard, requireSharding } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { ImageService, InstallOutcome, InstallRequest } from './ports.ts'

/** A request to install responds with `pending` after this long, and the client repeats it. */
const waitMsMax = 1_000
/** A request polls less often the longer it has waited. */
const pollMs = { min: 10, max: 100 } as const
const callMsMax = 3_000

/**
 * Installs images (shard/catch-up/images.ts) for `restore`. A client uploads an image to any node, and then repeats its request to install
 * the image until there is an outcome. The shard's leader makes all members download the image before it proposes the entry, so that a full
 * disk is reported while nothing is in the log. Safety does not depend on that download.
 *
 * Every step can be repeated, and only the client drives them. An image whose client has gone is deleted after a minute.
 */
export class ImageInstalls extends Component<NodeContext> implements ImageService, Part {
  readonly periodic = [every(5_000, () => this.uploads.leases.expire())]
  readonly uploads = new ImageUploads(this.options.host.images, this.options.clock)

  async write(chunk: ImageChunk): Promise<void> {
    if (chunk.position === 0) checkedId(chunk.id)
    await this.uploads.write(chunk)
  }

  async install(request: InstallRequest, authorize?: (image: Image) => void): Promise<InstallOutcome> {
    const { clock, host, nodeId } = this.options
    const { id, shard } = request
    requireShard(shard, requireSharding(this.options).shardCount)
    const kind = kindOf(request)
    if (request.bytes === 0) {
      const image = {
        ...kind,
        id: checkedId(id),
        parts: [],
        revision: 0,
        keys: [],
        streams: [],
        lastRecordMs: 0,
      }
      return (await this.callLeader({ shard, image, source: nodeId })).outcome
    }
    const untilMs = clock.now() + waitMsMax
    const finishing = this.uploads.finish(id, request.bytes, request.revision, kind.kind)
    // Checking the records of a large image takes longer than a request may.
    const image = await Promise.race([finishing, sleep(clock, waitMsMax)])
    while (image !== undefined) {
      authorize?.(image)
      host.images.has(id)
      const { outcome } = await this.callLeader({ shard, image, source: nodeId })
      if (outcome !== 'pending') {
        // If the response is lost, the client uploads the image again, unless it learns that it is installed.
        this.uploads.leases.release(id)
        if (outcome === 'occupied' || host.group(shard) === undefined) host.images.release(id)
        return outcome
      }
      if (clock.now() >= untilMs) break
      const waitedMs = clock.now() + waitMsMax - untilMs
      await sleep(clock, Math.min(pollMs.max, pollMs.min + Math.floor(waitedMs / 4)))
    }
    return 'pending'
  }

  private callLeader(request: ImageRequest): Promise<PeerResponse<'install-image'>> {
    const { nodeId, host, leaderOf } = this.options
    const { shard } = request
    if (host.group(shard)?.isLeader) return this.lead(request)
    const leader = leaderOf(shard)
    if (leader === null || leader === nodeId) throw new RoundhouseError('NO_LEADER', { shard })
    return callNode(this.options, leader, 'install-image', request, 2 * callMsMax)
  }

  /** Takes the next step at the shard's leader. */
  async lead(request: ImageRequest): Promise<PeerResponse<'install-image'>> {
    const { host } = this.options
    const { shard, image } = request
    const replica = host.group(shard)
    if (replica === undefined) throw new RoundhouseError('NO_LEADER', { shard })
    const known = this.outcomeAt(replica, image)
    if (known !== 'vacant' || image.parts.length === 0) return { outcome: known }
    // The replica may have proposed the entry for another request meanwhile.
    if ((await this.distribute(replica, request)) && this.outcomeAt(replica, image) === 'vacant')
      host.images.propose(replica, image)
    return { outcome: 'pending' }
  }

  private outcomeAt(replica: Replica, image: Image): InstallOutcome {
    if (!replica.isLeader) throw new RoundhouseError('NO_LEADER', { shard: replica.group })
    if (this.options.host.images.isPending(replica, image.id)) return 'pending'
    // An earlier leader may have committed the entry.
    if (!replica.isCaughtUpLeader || replica.rules.read !== 'go') return 'pending'
    return replica.images.outcomeOf(image)
  }

  /** Returns true once each member has the image or has failed. Throws a member's error unless the leader and a quorum have the image. */
  private async distribute(replica: Replica, request: ImageRequest): Promise<boolean> {
    const { members, confState } = replica.configuration
    const results = await Promise.allSettled(members.map(({ node }) => this.fetchAt(node, request)))
    if (results.some(result => result.status === 'fulfilled' && !result.value.isComplete)) return false
    const ready = members.filter((_, i) => results[i]!.status === 'fulfilled').map(member => member.replica)
    const isQuorum = (voters: readonly number[]) =>
      voters.length === 0 || voters.filter(id => ready.includes(id)).length > voters.length / 2
    if (ready.includes(replica.id) && isQuorum(confState.voters) && isQuorum(confState.votersOutgoing))
      return true
    const errors = results.flatMap(result => (result.status === 'rejected' ? [result.reason as Error] : []))
    const lasting = errors.find(error => hasCode(error, 'NO_SPACE', 'CORRUPT'))
    throw lasting ?? errors[0] ?? new RoundhouseError('NO_LEADER', { shard: replica.group })
  }

  private async fetchAt(node: string, request: ImageRequest): Promise<PeerResponse<'fetch-image'>> {
    const { nodeId, isDown } = this.options
    if (node === nodeId) return this.fetch(request)
    if (isDown(node)) throw new RoundhouseError('UNREACHABLE', { address: node, why: 'it is down' })
    return await callNode(this.options, node, 'fetch-image', request, callMsMax)
  }

  fetch({ shard, image, source }: ImageRequest): PeerResponse<'fetch-image'> {
    const { images } = this.options.host
    if (images.has(image.id)) {
      images.requireSpaceToLoad(image)
      return { isComplete: true }
    }
    const error = images.fetch(image, shard, source)
    if (error !== null) throw error
    return { isComplete: false }
  }
}

function checkedId(id: string): string {
  if (isTransferId(id)) return id
  throw invalid('image ID', '32 hexadecimal digits')
}

function kindOf({ kind }: InstallRequest): Pick<Image, 'kind'> {
  if (kind === undefined) return {}
  if (!isImageKind(kind)) throw invalid('kind of image', imageKinds.join(' or '))
  return { kind }
}
