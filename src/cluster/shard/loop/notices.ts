/** What a host tells its node for the cluster's event log. */
export type ReplicaNotice =
  | {
      readonly kind: 'snapshot'
      readonly group: number
      readonly from: string
      readonly bytes: number
      readonly durationMs: number
      /** Whether the replica had no data. */
      readonly isNew: boolean
    }
  | { readonly kind: 'snapshot_failed'; readonly group: number; readonly from: string; readonly why: string }
  /** The group is null if the replica's configuration is lost too. */
  | {
      readonly kind: 'quarantine'
      readonly group: number | null
      readonly replica: number
      readonly why: string
    }
  | { readonly kind: 'writes_slowed'; readonly group: number; readonly nodes: readonly string[] }

/** A local replica has become the leader after the previous one, on the node `silent`, had stopped sending. */
export interface ElectionNotice {
  readonly kind: 'election'
  readonly group: number
  readonly silent: string
  readonly silentMs: number
  /** The term in which that node led. The election may have taken several more. */
  readonly silentTerm: number
}

export type OnNotice = (notice: ReplicaNotice | ElectionNotice) => void
