import type { CommandResponse } from '../../../base/gen/clusterpb/cluster.ts'
import type { Record } from '../../../base/gen/log/v1/log.ts'
import type { DescribeStreamResponse, Stream } from '../../../base/gen/roundhouse/v1/streams.ts'
import type { Engine } from '../../../client/core/engine.ts'
import type { Stub, UnaryMethod } from '../../../client/core/node-connection.ts'
import type { GroupLine } from '../../format/lines.ts'

/** A connection to a cluster. It retries each call until `timeoutMs`, and throws RoundhouseError or RemoteError. */
export interface Cluster {
  readonly timeoutMs: number
  /** The node that responded most recently. */
  readonly address: string | null
  readonly engine: Engine
  call<Service, Request, Response>(
    access: 'read' | 'write',
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Response>,
    request: Request,
  ): Promise<Response>
  run(command: string, args: readonly (string | Uint8Array)[]): Promise<CommandResponse>
  inDatabase(database: number): Promise<Cluster>
}

export interface Sides {
  readonly source: Cluster
  readonly target: Cluster
}

export type Offset = GroupLine['offsets'][number]
/** The offsets of a group by `stream/partition`. */
export type Offsets = ReadonlyMap<string, Offset>

export interface Position {
  readonly stream: string
  /** If present and not 0, a recreated stream fails with STREAM_REMADE. */
  readonly streamId?: bigint
  readonly partition: number
  readonly offset: number
}

/** A record batch in Kafka's format, which has the offsets [from, to). */
export interface KafkaBatch {
  readonly bytes: Buffer
  readonly from: number
  readonly to: number
}

/** The result of one read. */
export interface Page {
  /** Where the next read starts. The offsets between the last record and this one have no record that can be read. */
  readonly next: number
  /** Whether the offsets without a record belong to Kafka transactions, and not to compacted records. Absent if unknown. */
  readonly areGapsAborted?: boolean
  /** The same records, if a node can store them without their being decoded here. */
  readonly batches?: readonly KafkaBatch[]
  /** Lowers the number of records in one append, for a page that decodes them only as they are needed. */
  readonly recordsMax?: number
  /** Yields the records. Those of `batches` that end at or before `skipTo` are left out. */
  records(skipTo?: number): Iterable<Record>
}

/** Reads the streams of a cluster, or the topics of a Kafka. */
export interface StreamReader {
  /** With a name, it returns at most that stream. */
  list(name?: string): Promise<readonly Stream[]>
  describe(name: string): Promise<Pick<DescribeStreamResponse, 'stream' | 'partitions'>>
  /** How long the source keeps the tombstones of this stream at least, and at most a day, since the setting may have been raised. */
  tombstoneMsOf(stream: Stream): number
  /** With `isSingle`, only the first record is needed. Throws OFFSET_OUT_OF_RANGE. */
  read(at: Position, isSingle?: boolean): Promise<Page>
  /** Returns the offsets in these streams by the latin1 name of their group. Groups without any are left out. */
  groups(streams: readonly Stream[]): Promise<Map<string, Offsets>>
  /** Returns the latin1 names of the groups with members that read one of these streams. */
  activeGroups(streams: readonly Stream[]): Promise<string[]>
}

export interface StreamSides {
  readonly from: StreamReader
  readonly target: Cluster
}

/** One partition that is read on both sides. */
export interface Search extends StreamSides {
  readonly stream: string
  readonly partition: number
  readonly signal: AbortSignal
}
