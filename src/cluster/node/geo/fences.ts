import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { Command, ListItem, Reply } from '../../../core/commands/command.ts'
import { readFenceName, readFenceRequest } from '../../../core/commands/geo/fence-request.ts'
import { fenceSet } from '../../../core/commands/geo/fence-set.ts'
import { geoFenceCreate, geoFenceDelete, geoFenceNamespaces } from '../../../core/commands/geo/geo.ts'
import type { Shape } from '../../../core/geometry/area.ts'
import { checksumOf, type Fence, type FenceChanges } from '../../../core/keyspace/geo/fences.ts'
import type { CreateFenceRequest, DeleteFenceRequest, KnownFences } from '../../../core/metadata/fences.ts'
import { type FenceRecord, metaGroup, type StreamRecord } from '../../../core/metadata/metadata.ts'
import { eventsIn, rangesIn } from '../../../core/metadata/partition-slots.ts'
import type { Host } from '../../shard/loop/host.ts'
import { Component, every, type Part } from '../part.ts'
import { type Call, type CallResult, countIn, plainCall, type Session } from '../ports.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { peek } from '../routing/own-reads.ts'

/**
 * Creates, deletes and lists fences. The cluster metadata holds the authoritative list, and each shard keeps a complete
 * copy, which an entry of its own updates. Creating a fence waits for all shards. A shard that is unreachable at that time is updated
 * later by its leader, which periodically compares the shard's version with the metadata.
 */
export interface FencesOptions extends Pick<NodeContext, 'log' | 'metadata' | 'meta' | 'decide'> {
  /** See `MetaRequests.isDecided`. */
  readonly isDecided: (session: Session | null) => Promise<boolean>
  readonly host: Pick<Host, 'all'>
  readonly execute: (call: Call) => Promise<CallResult>
  /**
   * Creates a stream with a partition in every shard if the name is unused. With `maySpread`, it adds partitions to an
   * existing one.
   */
  readonly streamInAllShards: (name: string, maySpread: boolean) => Promise<StreamRecord>
}

type Changes = Omit<FenceChanges, 'added'> & { readonly added: readonly FenceRecord[] }

const shardsAtOnce = 32
const callMs = 5_000
/** The number of shards that an error message lists. */
const shardsShownMax = 8

/** Converts a shape to the form in which clients specify areas. */
function areaOf(shape: Shape): unknown {
  if (shape.kind === 'polygon') return { polygon: shape.corners }
  if (shape.kind === 'circle') {
    const { latitude, longitude, meters } = shape
    return { circle: { latitude, longitude, meters } }
  }
  const { latitudes, west, east } = shape
  return { box: { south: Math.min(...latitudes), west, north: Math.max(...latitudes), east } }
}

export class Fences extends Component<FencesOptions> implements Part {
  private isSweeping = false
  /** The IDs of the fences that this node last sent to all shards. */
  private sentIds: ReadonlySet<number> = new Set()

  readonly periodic = [every(5_000, () => void this.sweep())]

  /** Runs a command that is routed to the cluster metadata instead of a shard. */
  async execute(command: Command, args: readonly Bytes[], session: Session | null): Promise<CallResult> {
    return { reply: await this.run(command, args, session), revision: 0, lagMs: 0 }
  }

  private run(command: Command, args: readonly Bytes[], session: Session | null): Promise<Reply> {
    if (command === geoFenceCreate) return this.create(args, session)
    if (command === geoFenceDelete) return this.delete(args, session)
    return command === geoFenceNamespaces ? this.namespaces() : this.list(args)
  }

  private async namespaces(): Promise<Reply> {
    const { fences } = await this.options.meta<KnownFences>('META.FENCE.LIST', {})
    const names = [...new Set(fences.map(({ namespace }) => namespace))].sort()
    return { kind: 'list', items: names.map(name => ({ key: fromLatin1(name) })) }
  }

  private async create(args: readonly Bytes[], session: Session | null): Promise<Reply> {
    const { decide, isDecided, streamInAllShards } = this.options
    const { isSpread, ...wanted } = readFenceRequest(args)
    await decide<unknown>(session, async () => {
      // A late copy of the request must not create the stream again.
      if (await isDecided(session)) return { response: null }
      const { id: streamId } = await streamInAllShards(wanted.stream, isSpread)
      return { command: 'META.FENCE.CREATE', request: { ...wanted, streamId } satisfies CreateFenceRequest }
    })
    await this.sendToAllShards(`fence ${wanted.name}`)
    return { kind: 'success', success: true }
  }

  private async delete([namespace, name]: readonly Bytes[], session: Session | null): Promise<Reply> {
    const wanted: DeleteFenceRequest = readFenceName(namespace!, name!)
    // Another node may have sent the fence to the shards, so its ID may be missing from `sentIds`.
    const known = this.options.metadata()?.fences?.fences.map(({ id }) => id) ?? []
    const plan = () => ({ command: 'META.FENCE.DELETE', request: wanted })
    const { response: existed } = await this.options.decide<boolean>(session, plan)
    // This runs even if the fence did not exist, because an earlier call may have been interrupted at this point.
    await this.sendToAllShards(`the deletion of fence ${wanted.name}`, known)
    return { kind: 'count', count: existed ? 1 : 0 }
  }

  private async list([namespace]: readonly Bytes[]): Promise<Reply> {
    const { fences } = await this.options.meta<KnownFences>('META.FENCE.LIST', {})
    const own = fences.filter(each => each.namespace === toLatin1(namespace!))
    const items = own.map(({ name, stream, shape, detect }): ListItem => {
      const text = JSON.stringify({ stream, area: areaOf(shape), detect })
      return { key: fromUtf8(name), value: fromUtf8(text) }
    })
    return { kind: 'list', items }
  }

  /** Resolves when every shard has the current fences. Throws NOT_EVERYWHERE, which lists the shards that do not. */
  private async sendToAllShards(what: string, knownIds: readonly number[] = []): Promise<void> {
    const catalog = await this.options.meta<KnownFences>('META.FENCE.LIST', {}).catch((error: Error) => {
      // The change is committed, but an error such as NO_META_LEADER would suggest that it is not.
      const why = `${what} may not have reached the shards yet (${error.message})`
      throw new RoundhouseError('OUTCOME_UNKNOWN', { why, advice: 'repeat the call to wait for that' })
    })
    if (catalog.version === 0) return
    const { settings } = requireJoined(this.options.metadata())
    const ids = new Set(catalog.fences.map(({ id }) => id))
    const { sentIds } = this
    const changes: Changes = {
      added: catalog.fences.filter(({ id }) => !sentIds.has(id)),
      removedIds: [...new Set([...sentIds, ...knownIds])].filter(id => !ids.has(id)),
      checksum: checksumOf(catalog.fences),
    }
    const send = async (shard: number) => {
      // A shard that has missed an earlier change keeps its version.
      if ((await this.sendToShard(shard, catalog, changes)) < catalog.version)
        await this.sendToShard(shard, catalog, null)
    }

    const failed: number[] = []
    let why = ''
    await inParallel([...Array(settings.shardCount).keys()], shardsAtOnce, shard =>
      send(shard).catch((error: Error) => {
        failed.push(shard)
        why = error.message
      }),
    )
    this.sentIds = ids
    if (failed.length === 0) return
    const shards = failed.sort((a, b) => a - b)
    const shown = shards.slice(0, shardsShownMax).join(', ')
    const more = shards.length > shardsShownMax ? ` and ${shards.length - shardsShownMax} more` : ''
    throw new RoundhouseError('NOT_EVERYWHERE', { what, shards: shown + more, why })
  }

  /** Sends the changes, or else all fences. Returns the version that the shard then has. */
  private async sendToShard(
    shard: number,
    { version, fences, streams }: KnownFences,
    changes: Changes | null,
  ): Promise<number> {
    const { shardCount } = requireJoined(this.options.metadata()).settings
    const byId = new Map(streams.map(each => [each.id, each]))
    const own = (changes?.added ?? fences).flatMap(
      ({ streamId, createdMs, rangeCount = 1, ...fence }): Fence[] => {
        const stream = byId.get(streamId)
        const events = stream === undefined ? null : eventsIn(stream, shard, shardCount)
        return events === null
          ? []
          : [{ ...fence, events, ...rangesIn(stream!, rangeCount, shard, shardCount) }]
      },
    )
    const words = [
      version,
      JSON.stringify(own),
      ...(changes === null ? [] : [changes.checksum, ...changes.removedIds]),
    ]
    const args = words.map(each => fromUtf8(String(each)))
    return countIn(await this.options.execute({ ...plainCall(fenceSet.name, args, callMs), shard }))
  }

  /** Updates the shards that this node leads if their fences are out of date. */
  async sweep(): Promise<void> {
    const { host, log } = this.options
    const metadata = this.options.metadata()
    if (this.isSweeping || metadata?.fences === undefined) return
    const catalog: KnownFences = { ...metadata.fences, streams: [...metadata.streams.values()] }
    this.isSweeping = true
    try {
      for (const replica of [...host.all()]) {
        if (!replica.isLeader || replica.group === metaGroup) continue
        if ((peek(replica, ({ fences }) => fences.version) ?? catalog.version) < catalog.version)
          await this.sendToShard(replica.group, catalog, null)
      }
    } catch (error) {
      log.debug('updating the fences of a shard failed and will be retried', {
        error: (error as Error).message,
      })
    } finally {
      this.isSweeping = false
    }
  }
}
