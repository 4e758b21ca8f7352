import type { Partitioner } from '../api/streams/partitioner.ts'
import type { TopicConfigs } from './topic-configs.ts'

export interface StreamToStage {
  readonly name: string
  readonly partitions: number
  /** The node that receives the request chooses the slots if there are none. */
  readonly slots: readonly number[]
  readonly compactAfterMs?: number | undefined
  readonly partitioner?: Partitioner | undefined
  readonly configs?: TopicConfigs | undefined
  /** Otherwise an existing stream of that name causes STREAM_EXISTS. */
  readonly isReplacing: boolean
}

export interface StreamToPublish {
  readonly name: string
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
}
