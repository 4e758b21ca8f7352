import type { Logger } from '../base/lib/logger.ts'
import type { Identity } from '../cluster/node/ports.ts'
import type { DataDirectory } from '../storage/data-directory.ts'
import type { Settings } from './config/table.ts'
import type { MemoryPlan } from './memory-plan.ts'

export interface Memory {
  readonly plan: MemoryPlan
  readonly isUnderPressure: () => boolean
  readonly privateBytes?: () => number
  readonly failure?: () => string | null
}

export type Closer = () => Promise<void> | void

/** What every step of a node's start gets. */
export interface Startup {
  readonly settings: Settings
  readonly log: Logger
  readonly memory: Memory
  readonly directory: DataDirectory
  /** Each step adds what closes its resources. They are closed in reverse order, also if a later step fails. */
  readonly opened: Closer[]
  /** Each step adds a function for work that can keep failing. It returns a clause for the status, or null while all is well. */
  readonly failures: (() => string | null)[]
  /** After an unclean shutdown, the data stays suspect until a scrub completes, however this process exits. */
  readonly trust: { isVerified: boolean; hadErrors: boolean }
}

/** A function, because a new node learns its cluster ID only when it joins. */
export function identityOf(directory: DataDirectory): () => Identity {
  return () => ({
    clusterId: directory.identity.clusterId ?? '',
    nodeId: directory.identity.nodeId,
    storeId: directory.identity.storeId,
  })
}
