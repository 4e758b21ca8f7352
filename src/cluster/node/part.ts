/**
 * The one interface through which a node runs its parts (lifecycle.ts). Every component that cluster-parts.ts or feature-parts.ts
 * returns is a part, and implements the members that it needs. The parts are called in the order in which they are returned.
 */
import type { ClusterMetadata } from '../../core/metadata/metadata.ts'
import type { Replica } from '../shard/replica/replica.ts'

export interface Part {
  /** These tasks run from the node's start until it stops. */
  readonly periodic?: readonly Task[]
  /** Called when the local metadata has changed. */
  registered?(metadata: ClusterMetadata): void
  /** Called when the shards have doubled, before any part's `registered`. */
  doubled?(): void
  /** Called when a replica of a data shard has applied entries or a snapshot, or its role has changed. */
  progressed?(replica: Replica): void
  /** While this is true, the part adds entries to the shards, and a stopping node waits for them. */
  readonly isProposing?: boolean
  /** A graceful stop waits for each stage in all parts. `untilMs` is the time by which the node should have stopped. */
  readonly onStop?: Partial<Record<StopStage, (untilMs: number) => void | Promise<void>>>
  /** The values of several parts under one name are added up. */
  stats?(): Readonly<Record<string, number>>
}

/**
 * - `starting`: the node still leads its shards.
 * - `handedOver`: other nodes lead the shards. Readers that were redirected earlier would have found this node still leading.
 * - `draining`: the protocols have ended their own waits in the way that their clients expect, and finish their last calls.
 * - `drained`: no client has a call in flight.
 */
export type StopStage = 'starting' | 'handedOver' | 'draining' | 'drained'

export interface Task {
  readonly ms: number
  readonly run: () => void
}

/** A component that takes its dependencies as one object. The initializers of its fields can use them. */
export abstract class Component<Options> {
  protected readonly options: Options

  constructor(options: Options) {
    this.options = options
  }
}

export const every = (ms: number, run: () => void): Task => ({ ms, run })

/** The interval of the tasks that delay calls or moves if they run late. */
export const promptMs = 50
