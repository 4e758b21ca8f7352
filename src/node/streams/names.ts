import { RoundhouseError } from '../../errors.ts'
import type { StreamRecord } from '../../metadata/metadata.ts'
import { checkStreamName, defaultStream, type FindStreamRequest } from '../../metadata/streams.ts'
import type { NodeContext } from '../routing/context.ts'

/** The limit of concurrent name lookups in the metadata shard. */
const lookupsMax = 256

/**
 * Resolves stream names with this node's copy of the cluster metadata, or with the metadata shard if that copy may be stale.
 */
export class StreamNames {
  private readonly context: Pick<NodeContext, 'metadata' | 'meta'>
  private readonly createDefault: (name: string) => Promise<StreamRecord>
  /** Lookups in flight, by name. Concurrent callers share one result and receive it in the order of their calls. */
  private readonly lookups = new Map<string, Promise<StreamRecord>>()
  /** Streams that this node's copy of the metadata does not have yet. */
  private readonly early = new Map<string, StreamRecord>()

  constructor(
    context: Pick<NodeContext, 'metadata' | 'meta'>,
    createDefault: (name: string) => Promise<StreamRecord>,
  ) {
    this.context = context
    this.createDefault = createDefault
  }

  /** Called when the local metadata covers every stream ID below `nextStream`. */
  registered(nextStream: number): void {
    for (const [name, { id }] of this.early) if (id < nextStream) this.early.delete(name)
  }

  note(stream: StreamRecord): StreamRecord {
    if (stream.id >= (this.context.metadata()?.nextStream ?? 0)) this.early.set(stream.name, stream)
    return stream
  }

  forget(name: string): void {
    this.early.delete(name)
  }

  all(): readonly StreamRecord[] {
    const all = new Map([...this.early, ...(this.context.metadata()?.streams ?? [])])
    return [...all.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** Returns undefined if this node knows no such stream, possibly because its metadata is stale. */
  known(name: string): StreamRecord | undefined {
    return this.early.get(name) ?? this.context.metadata()?.streams.get(name)
  }

  /** Returns synchronously if the name is known. Callers that wait for a lookup resume before any later caller. */
  find(given: string): StreamRecord | Promise<StreamRecord> {
    const name = named(given)
    const pending = this.lookups.get(name)
    if (pending !== undefined) return pending
    const known = this.known(name)
    if (known !== undefined) return known
    checkStreamName(name)
    return this.once(name, () => (name === defaultStream ? this.createDefault(name) : this.lookUp(name)))
  }

  /** Reads the stream's current record from the metadata shard. */
  refresh(name: string): Promise<StreamRecord> {
    return this.once(name, () => this.lookUp(name))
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
  private once(name: string, lookUp: () => Promise<StreamRecord>): Promise<StreamRecord> {
    const pending = this.lookups.get(name)
    if (pending !== undefined) return pending
    if (this.lookups.size >= lookupsMax)
      throw new RoundhouseError('OVERLOADED', { what: 'concurrent stream lookups', max: lookupsMax })
    const settled = lookUp().finally(() => this.lookups.delete(name))
    this.lookups.set(name, settled)
    return settled
  }
}

export function named(name: string): string {
  return name === '' ? defaultStream : name
}
