import type { StreamsContext } from '../streams/context.ts'
import type { Sides } from '../streams/ports.ts'

/** What the parts of one subscription share. */
export type Context = Sides & StreamsContext
