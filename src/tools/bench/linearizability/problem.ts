/**
 * A problem is the input of a search: within a range of a partition's events, can the *required* operations be ordered
 * if each *optional* operation may be included or omitted? An included optional operation must still take effect
 * between its call and its return, in a state that matches its result. An operation with an unknown outcome has no
 * return and may take effect at any time after its call.
 *
 * The full problem covers all events and requires all completed operations. `window.ts` uses smaller problems. Making
 * an operation optional can only allow more orders. An operation that is already open at the start of the range is
 * optional, because it may have taken effect earlier.
 *
 * Irrelevant operations are dropped: optional reads, everything after the last required return, and optional writes
 * that no operation could observe. Written values that no operation distinguishes are merged, which makes those writes
 * interchangeable.
 */
import type { State } from './model.ts'
import type { Partition } from './partition.ts'

export interface Problem {
  readonly partition: Partition
  /** The shape of each operation. Indistinguishable writes share one shape. */
  readonly shapeOf: Int32Array
  /** The relevant events, encoded as `operation << 1 | isReturn`. */
  readonly events: Int32Array
  /** The slot of each operation, unique among those open at the same time. −1 if the operation never returns. */
  readonly slotOf: Int32Array
  readonly slotCount: number
  /** 1 for each optional operation. */
  readonly isOptional: Uint8Array
  /** The class of each operation that never returns. Operations in a class are interchangeable. */
  readonly classOf: Int32Array
  /** Ordered by first call. */
  readonly classes: readonly OptionalClass[]
  /** The states that some operation distinguishes from all others, or null if they are unknown. */
  readonly apart: ReadonlySet<State> | null
  /** The outlook of each state that a required operation needs. Empty if this is unknown or `apart` is null. */
  readonly usages: ReadonlyMap<number, StateUsage>
}

/** When a state is needed and produced, as indexes into the problem's events. */
export interface StateUsage {
  /** The last call of a required operation that is possible only in this state. */
  neededAt: number
  /** The last call of an operation that can produce this state, or −1 if there is none. */
  producedAt: number
  /** The shapes that can produce this state. */
  readonly producers: Set<number>
}

export interface OptionalClass {
  readonly shape: number
  /** Number of operations in the class, at least 1. */
  total: number
}

/** A half-open range of indexes into a partition's events. */
export interface Stretch {
  readonly from: number
  readonly to: number
}

/** `isRequired` is called for each operation whose call and return are both within the range. */
export function problemOf(
  partition: Partition,
  stretch: Stretch,
  isRequired: (operation: number) => boolean,
): Problem {
  const { shapes, operations } = partition
  const { events, required } = eventsWithin(partition, stretch, isRequired)
  const { shapeOf, useless, apart } = simplify(partition, events, required)

  let count = 0
  const slotOf = new Int32Array(operations.length).fill(-1)
  const freeSlots: number[] = []
  let slotCount = 0
  const isOptional = new Uint8Array(operations.length)
  const classOf = new Int32Array(operations.length).fill(-1)
  const classes: OptionalClass[] = []
  const classOfShape = new Map<number, number>()
  for (const event of events) {
    const operation = event >> 1
    const shape = shapeOf[operation]!
    if (required[operation] === 1) {
      // A read with an unknown result is valid in any state.
      if (shapes[shape]!.effect === 'reads' && shapes[shape]!.result === undefined) continue
    } else {
      if (shapes[shape]!.effect === 'reads' || shape === useless) continue
      isOptional[operation] = 1
    }
    events[count++] = event
    if (event & 1) {
      freeSlots.push(slotOf[operation]!)
    } else if (operations[operation]!.returnedAt !== Number.POSITIVE_INFINITY) {
      slotOf[operation] = freeSlots.pop() ?? slotCount++
    } else {
      let index = classOfShape.get(shape)
      if (index === undefined) {
        index = classes.length
        classes.push({ shape, total: 0 })
        classOfShape.set(shape, index)
      }
      classes[index]!.total++
      classOf[operation] = index
    }
  }
  const retained = events.slice(0, count)
  const usages = apart === null ? new Map() : usagesOf(partition, shapeOf, retained, required)
  return {
    partition,
    shapeOf,
    events: retained,
    slotOf,
    slotCount,
    isOptional,
    classOf,
    classes,
    apart,
    usages,
  }
}

/** Returns the calls that are open at the start of the range, then all events up to the last required return. */
function eventsWithin(
  { events, operations }: Partition,
  { from, to }: Stretch,
  isRequired: (operation: number) => boolean,
): { events: Int32Array; required: Uint8Array } {
  const isOpen = new Uint8Array(operations.length)
  for (let i = 0; i < from; i++) isOpen[events[i]! >> 1] = events[i]! & 1 ? 0 : 1
  const required = new Uint8Array(operations.length)
  let end = from
  for (let i = from; i < to; i++) {
    const operation = events[i]! >> 1
    if ((events[i]! & 1) === 0 || isOpen[operation] === 1 || !isRequired(operation)) continue
    required[operation] = 1
    end = i + 1
  }
  const open: number[] = []
  isOpen.forEach((each, operation) => {
    if (each === 1) open.push(operation << 1)
  })
  const within = new Int32Array(open.length + end - from)
  within.set(open)
  within.set(events.subarray(from, end), open.length)
  return { events: within, required }
}

/**
 * Merges all writes of indistinguishable values into one shape. `useless` is that shape if no operation could observe
 * it.
 */
function simplify(
  { shapes, shapeOf, model }: Partition,
  events: Int32Array,
  required: Uint8Array,
): { shapeOf: Int32Array; useless: number | null; apart: ReadonlySet<State> | null } {
  const observers = new Map<number, { isRequired: boolean }>()
  const writes = new Set<number>()
  for (const event of events) {
    const shape = shapeOf[event >> 1]!
    const isRequired = required[event >> 1] === 1
    const { effect } = shapes[shape]!
    if (effect === 'overwrites') writes.add(shape)
    else if (isRequired || effect === 'changes') {
      observers.set(shape, { isRequired: isRequired || observers.get(shape)?.isRequired === true })
    }
  }
  const apart = new Set<State>()
  for (const each of observers.keys()) {
    const { spec, args, result } = shapes[each]!
    const states = spec.distinguishes?.(args, result) ?? null
    if (states === null) return { shapeOf, useless: null, apart: null }
    for (const state of states) apart.add(state)
  }
  const written = (shape: number): State => {
    const { spec, args, result } = shapes[shape]!
    return spec.step(model.initial, args, result)!
  }
  const alike = new Set([...writes].filter(each => !apart.has(written(each))))
  const [one] = alike
  if (one === undefined) return { shapeOf, useless: null, apart }
  const isSeen = [...observers].some(([each, { isRequired }]) => {
    const { spec, args, result } = shapes[each]!
    const next = spec.step(written(one), args, result)
    return next !== undefined && (isRequired || next !== written(one))
  })
  return {
    shapeOf: shapeOf.map(each => (alike.has(each) ? one : each)),
    useless: isSeen ? null : one,
    apart,
  }
}

function usagesOf(
  partition: Partition,
  shapeOf: Int32Array,
  events: Int32Array,
  required: Uint8Array,
): Map<number, StateUsage> {
  const { shapes, model } = partition
  const usages = new Map<number, StateUsage>()
  events.forEach((event, index) => {
    if (event & 1 || required[event >> 1] === 0) return
    const { spec, args, result } = shapes[shapeOf[event >> 1]!]!
    const needed = spec.needs?.(args, result)
    if (needed === undefined) return
    const number = partition.stateNumber(needed)
    const usage = usages.get(number)
    if (usage === undefined) usages.set(number, { neededAt: index, producedAt: -1, producers: new Set() })
    else usage.neededAt = index
  })
  for (let index = 0; index < events.length; index++) {
    const event = events[index]!
    const shape = shapeOf[event >> 1]!
    const { spec, args, result, effect } = shapes[shape]!
    if (event & 1 || effect === 'reads') continue
    const produced =
      effect === 'overwrites' ? spec.step(model.initial, args, result) : spec.leadsTo?.(args, result)
    // This operation could produce any state, so no outlook is known.
    if (produced === undefined) return new Map()
    const usage = usages.get(partition.stateNumber(produced))
    if (usage === undefined) continue
    usage.producedAt = index
    usage.producers.add(shape)
  }
  return usages
}
