import { RoundhouseError } from '../../errors.ts'
import type { StreamRecord } from '../../metadata/metadata.ts'
import { checkStreamName, defaultStream, type FindStreamRequest } from '../../metadata/streams.ts'
import type { NodeContext } from '../routing/context.ts'

/** Names that are being looked up in the meta shard. */
const lookupsMax = 256

/** From names to streams, by this node's copy of the register, or by the meta shard where that copy may be behind. */
export class StreamNames {
  private readonly context: Pick<NodeContext, 'register' | 'meta'>
  private readonly createDefault: (name: string) => Promise<StreamRecord>
  /** Under way, by name: all that ask meanwhile wait for the same answer, and get it in the order in which they asked. */
  private readonly lookups = new Map<string, Promise<StreamRecord>>()
  /** Streams that this node's register does not show yet. */
  private readonly early = new Map<string, StreamRecord>()

  constructor(
    context: Pick<NodeContext, 'register' | 'meta'>,
    createDefault: (name: string) => Promise<StreamRecord>,
  ) {
    this.context = context
    this.createDefault = createDefault
  }

  /** The register shows all streams with ids below `nextStream`, or they are gone. */
  registered(nextStream: number): void {
    for (const [name, { id }] of this.early) if (id < nextStream) this.early.delete(name)
  }

  note(stream: StreamRecord): StreamRecord {
    if (stream.id >= (this.context.register()?.nextStream ?? 0)) this.early.set(stream.name, stream)
    return stream
  }

  forget(name: string): void {
    this.early.delete(name)
  }

  all(): readonly StreamRecord[] {
    const all = new Map([...this.early, ...(this.context.register()?.streams ?? [])])
    return [...all.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** undefined: this node knows none of that name, which may be because it is behind. */
  known(name: string): StreamRecord | undefined {
    return this.early.get(name) ?? this.context.register()?.streams.get(name)
  }

  /** At once where the name is known here; those that wait for a name come before those that ask after it. */
  find(given: string): StreamRecord | Promise<StreamRecord> {
    const name = named(given)
    const pending = this.lookups.get(name)
    if (pending !== undefined) return pending
    const known = this.known(name)
    if (known !== undefined) return known
    checkStreamName(name)
    return this.once(name, () => (name === defaultStream ? this.createDefault(name) : this.lookUp(name)))
  }

  /** As the meta shard has it now. */
  refresh(name: string): Promise<StreamRecord> {
    return this.once(name, () => this.lookUp(name))
  }

  /**
   * By a linearizable read: a register that lacks a name, the meta leader's too until it has applied what is committed,
   * proves nothing.
   */
  async lookUp(name: string): Promise<StreamRecord> {
    const request: FindStreamRequest = { name }
    return this.note(await this.context.meta<StreamRecord>('META.STREAM.FIND', request))
  }

  /** One question a name at a time. */
  private once(name: string, question: () => Promise<StreamRecord>): Promise<StreamRecord> {
    const pending = this.lookups.get(name)
    if (pending !== undefined) return pending
    if (this.lookups.size >= lookupsMax)
      throw new RoundhouseError('OVERLOADED', { what: 'streams being looked up', max: lookupsMax })
    const settled = question().finally(() => this.lookups.delete(name))
    this.lookups.set(name, settled)
    return settled
  }
}

export function named(name: string): string {
  return name === '' ? defaultStream : name
}
