import type { FenceLine } from '../../format/lines.ts'
import type { RestoreTarget } from '../restore.ts'

/** How a rewind is undone. The command is empty if it cannot be. */
export interface Undo {
  readonly undoMs: bigint
  readonly undoCommand: string[]
}

export interface Held {
  readonly number: bigint
  readonly timeMs: bigint
  readonly databases: readonly number[]
  readonly rewind: { readonly phase: string } | undefined
}

export interface Archive {
  readonly archiveId: string
  readonly location: string
  readonly state: string
  readonly throughMs?: bigint | undefined
  readonly lagMs: bigint
  readonly error: string
}

/** The cluster. proto/roundhouse/v1/admin.proto describes the calls of a rewind. */
export interface RewindTarget extends RestoreTarget {
  startRewind(request: {
    restoreId: string
    note: string
    selection: string
    resumeCommand: string[]
  }): Promise<Held>
  confirmRewind(
    request: Undo & { restoreId: string; databases: number[]; geoObjects: boolean; streams: string[] },
  ): Promise<Undo>
  endRewind(restoreId: string, ifUnchanged: boolean): Promise<void>
  archives(): Promise<readonly Archive[]>
  /** The databases that can have keys. */
  databases(): Promise<number[]>
  geoObjectCount(): Promise<number>
  fences(): Promise<readonly FenceLine[]>
  recordCount(stream: string): Promise<number>
  deleteStream(name: string): Promise<void>
}
