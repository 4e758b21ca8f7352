/** Streams as the page shows them: `/page/streams` answers a list of `StreamSummary`, `/page/streams/NAME` a `StreamView`. */
export interface StreamSummary {
  readonly name: string
  readonly partitions: number
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  readonly createdMs: number
  /** null: not known, or there are too many streams to ask all. */
  readonly records: number | null
  readonly bytes: number | null
}

export interface StreamView extends StreamSummary {
  readonly parts: readonly {
    readonly partition: number
    readonly shard: number
    readonly leader: string | null
    readonly start: number
    readonly end: number
    readonly bytes: number
    /** Of the last record; 0: there was none. */
    readonly lastMs: number
    readonly error: string | null
  }[]
  /** null: the caller may not know. */
  readonly groups: readonly GroupView[] | null
}

export interface GroupView {
  readonly name: string
  readonly state: 'empty' | 'moving' | 'stable'
  readonly members: number
  /** By partition. */
  readonly parts: readonly {
    readonly committed: number | null
    readonly lag: number
    readonly member: string | null
  }[]
}
