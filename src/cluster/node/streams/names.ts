import { hasCode, overloaded } from '../../../base/errors.ts'
import type { ClusterMetadata, StreamRecord } from '../../../core/metadata/metadata.ts'
import {
  checkStreamName,
  defaultStream,
  type FindStreamRequest,
  revisionOf,
  streamLimits,
} from '../../../core/metadata/streams.ts'
import type { NodeContext } from '../routing/context.ts'

/** The limit of concurrent name lookups in the metadata shard. */
const lookupsMax = 256

interface Lookup {
  /** Callers that need only earlier partitions do not wait for it. */
  readonly partitionMin: number
  readonly run: () => Promise<StreamRecord>
  readonly result: Promise<StreamRecord>
  /** The result for the callers that arrived after it had started, and the most that one of them needs. */
  late: Promise<StreamRecord> | null
  lateNeed: Need
}

/** A record satisfies a caller if it has this partition, and at least this ID. */
interface Need {
  readonly partition: number
  readonly id: number
}

interface Listing {
  readonly source: ClusterMetadata['streams'] | undefined
  readonly byId: ReadonlyMap<number, StreamRecord>
  sorted?: readonly StreamRecord[]
  byOrigin?: ReadonlyMap<number, StreamRecord>
}

/**
 * Resolves stream names with this node's copy of the cluster metadata, or with the metadata shard if that copy may be stale.
 */
export class StreamNames {
  private readonly context: Pick<NodeContext, 'metadata' | 'meta'>
  private readonly createDefault: (name: string) => Promise<StreamRecord>
  /** Lookups in flight, by name. Concurrent callers share them, and resume in the order of their calls. */
  private readonly lookups = new Map<string, Lookup>()
  /** Streams and changes that this node's copy of the metadata does not have yet. */
  private readonly early = new Map<string, StreamRecord>()
  /** Built on demand, and dropped when `early` changes. */
  private listing: Listing | null = null

  constructor(context: StreamNames['context'], createDefault: StreamNames['createDefault']) {
    this.context = context
    this.createDefault = createDefault
  }

  /** Called when the local metadata has changed. */
  registered(): void {
    for (const stream of this.early.values()) if (!this.isEarly(stream)) this.forget(stream.name)
  }

  /** Remembers a record from the metadata shard, unless a newer one is known. */
  note(stream: StreamRecord): StreamRecord {
    const noted = this.early.get(stream.name)
    const isNewest =
      noted === undefined || (stream.id - noted.id || revisionOf(stream) - revisionOf(noted)) > 0
    if (isNewest && this.isEarly(stream)) {
      this.early.set(stream.name, stream)
      this.listing = null
    }
    return stream
  }

  private isEarly(stream: StreamRecord): boolean {
    const metadata = this.context.metadata()
    if (metadata === null || isUnseen(metadata, stream.name, stream.id)) return true
    const local = metadata.streams.get(stream.name)
    return local?.id === stream.id && revisionOf(local) < revisionOf(stream)
  }

  forget(name: string): void {
    if (this.early.delete(name)) this.listing = null
  }

  /** Sorted by name. */
  all(): readonly StreamRecord[] {
    const listing = this.listed()
    listing.sorted ??= [...listing.byId.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
    return listing.sorted
  }

  withId(id: number): StreamRecord | undefined {
    return this.listed().byId.get(id)
  }

  /** Returns the stream with this ID, or the one with which rewinds have replaced it. */
  withOrigin(id: number): StreamRecord | undefined {
    const listing = this.listed()
    listing.byOrigin ??= new Map([...listing.byId.values()].map(each => [(each.origin ?? each).id, each]))
    return listing.byOrigin.get(id)
  }

  private listed(): Listing {
    const source = this.context.metadata()?.streams
    if (this.listing !== null && this.listing.source === source) return this.listing
    const byId = new Map<number, StreamRecord>()
    for (const stream of source?.values() ?? []) if (!this.early.has(stream.name)) byId.set(stream.id, stream)
    for (const stream of this.early.values()) byId.set(stream.id, stream)
    this.listing = { source, byId }
    return this.listing
  }

  /** Returns undefined if this node knows no such stream, possibly because its metadata is stale. */
  known(name: string): StreamRecord | undefined {
    return this.early.get(name) ?? this.context.metadata()?.streams.get(name)
  }

  /**
   * Returns synchronously if the stream is known to have the partition. Otherwise the metadata shard decides, because the
   * stream may have just been created or extended. Callers that wait for a lookup resume before any later caller of their
   * partition.
   */
  find(given: string, partition = 0): StreamRecord | Promise<StreamRecord> {
    const name = named(given)
    const pending = this.lookups.get(name)
    if (pending !== undefined && partition >= pending.partitionMin)
      return this.join(name, pending, { partition, id: 0 })
    const known = this.known(name)
    if (known === undefined) {
      checkStreamName(name)
      const run = () => (name === defaultStream ? this.createDefault(name) : this.lookUp(name))
      return this.once(name, 0, { partition, id: 0 }, run)
    }
    const mayExist = partition >= known.partitions && partition < streamLimits.partitionsMax
    return mayExist ? this.once(name, known.partitions, { partition, id: 0 }, () => this.lookUp(name)) : known
  }

  /** Reads the stream's record from the metadata shard, for a caller that has seen a later ID than this node. */
  refresh(name: string, need: Need): Promise<StreamRecord> {
    return this.once(name, 0, need, () => this.lookUp(name))
  }

  /**
   * Uses a linearizable read. A name that is missing from a local copy proves nothing, even on a metadata leader, which may
   * not have applied every committed entry yet.
   */
  async lookUp(name: string): Promise<StreamRecord> {
    const request: FindStreamRequest = { name }
    return this.note(await this.context.meta<StreamRecord>('META.STREAM.FIND', request))
  }

  /** Runs at most one lookup per name at a time. */
  private once(name: string, partitionMin: number, need: Need, run: Lookup['run']): Promise<StreamRecord> {
    const pending = this.lookups.get(name)
    if (pending !== undefined) return this.join(name, pending, need)
    if (this.lookups.size >= lookupsMax) throw overloaded('concurrent stream lookups', lookupsMax)
    return this.start(name, partitionMin, run)
  }

  private start(name: string, partitionMin: number, run: Lookup['run']): Promise<StreamRecord> {
    const result = run().finally(() => {
      if (lookup.late === null) this.lookups.delete(name)
    })
    const lookup: Lookup = { partitionMin, run, result, late: null, lateNeed: { partition: 0, id: 0 } }
    this.lookups.set(name, lookup)
    return result
  }

  /**
   * The stream or the partition may have been created between the lookup's read and this call. Only a lookup that starts after
   * the call can prove that it is missing, so the late callers then share another one.
   */
  private join(name: string, lookup: Lookup, need: Need): Promise<StreamRecord> {
    const repeat = () => this.start(name, lookup.partitionMin, lookup.run)
    const { partition, id } = lookup.lateNeed
    lookup.lateNeed = { partition: Math.max(partition, need.partition), id: Math.max(id, need.id) }
    lookup.late ??= lookup.result.then(
      stream => {
        if (lookup.lateNeed.partition >= stream.partitions || lookup.lateNeed.id > stream.id) return repeat()
        this.lookups.delete(name)
        return stream
      },
      (error: unknown) => {
        if (hasCode(error, 'NO_SUCH_STREAM')) return repeat()
        this.lookups.delete(name)
        throw error
      },
    )
    return lookup.late
  }
}

/** Whether this copy of the metadata is from before the stream was created or published. */
export function isUnseen({ nextStream, stagedStreams }: ClusterMetadata, name: string, id: number): boolean {
  return id >= nextStream || stagedStreams?.get(name)?.id === id
}

export function named(name: string): string {
  return name === '' ? defaultStream : name
}
