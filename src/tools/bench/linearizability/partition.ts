/**
 * One key's operations, prepared for repeated searches: their events in real-time order, their *shapes* and a cache of
 * state transitions.
 *
 * A shape is the part of an operation that the model sees: function, arguments and result. Operations with the same
 * shape differ only in timing. There are few shapes (all crashed `incr` calls share one), which keeps crashed
 * operations cheap.
 */
import type { Effect, FunctionSpec, Model, State } from './model.ts'
import type { Operation, Value } from './operation.ts'

export interface Shape {
  readonly spec: FunctionSpec
  readonly args: readonly Value[]
  readonly result: Value | undefined
  readonly effect: Effect
}

/** Returned by `step` instead of a state number if the shape is impossible in that state. */
export const impossible = -1

/** Size range of the transition cache. It is direct-mapped, so it never grows. Both bounds are powers of two. */
const cachedStepsMin = 1 << 8
const cachedStepsMax = 1 << 15
/** Memory per state in addition to its text: one Map entry and one array element. */
const stateBytes = 96

export class Partition {
  readonly key: string
  /** In call order. */
  readonly operations: readonly Operation[]
  /** Calls and returns in order, encoded as `operation << 1 | isReturn`. At equal positions, calls precede returns. */
  readonly events: Int32Array
  readonly shapes: Shape[] = []
  /** The shape number of each operation. */
  readonly shapeOf: Int32Array
  readonly model: Model
  private readonly shapeNumbers = new Map<string, number>()
  private readonly seen: State[] = []
  private readonly stateNumbers = new Map<State, number>()
  private stateBytesTotal = 0
  private readonly cachedStates: Int32Array
  private readonly cachedShapes: Int32Array
  private readonly cachedNexts: Int32Array

  constructor(key: string, operations: readonly Operation[], model: Model) {
    this.key = key
    this.model = model
    this.operations = [...operations].sort((a, b) => a.calledAt - b.calledAt)
    this.events = eventsOf(this.operations)
    this.shapeOf = Int32Array.from(this.operations, each => this.shapeNumber(each))
    this.stateNumber(model.initial)
    let cachedSteps = cachedStepsMin
    while (cachedSteps < cachedStepsMax && cachedSteps < 8 * operations.length) cachedSteps *= 2
    this.cachedStates = new Int32Array(cachedSteps).fill(-1)
    this.cachedShapes = new Int32Array(cachedSteps)
    this.cachedNexts = new Int32Array(cachedSteps)
  }

  /** Returns the number of the next state. The initial state is number 0. */
  step(state: number, shape: number): number {
    const hash = Math.imul(state, 0x9e3779b1) ^ Math.imul(shape, 0x85ebca6b)
    const index = (hash ^ (hash >>> 15)) & (this.cachedStates.length - 1)
    if (this.cachedStates[index] === state && this.cachedShapes[index] === shape)
      return this.cachedNexts[index]!
    const { spec, args, result } = this.shapes[shape]!
    const next = spec.step(this.seen[state]!, args, result)
    const number = next === undefined ? impossible : this.stateNumber(next)
    this.cachedStates[index] = state
    this.cachedShapes[index] = shape
    this.cachedNexts[index] = number
    return number
  }

  /** The states seen so far, indexed by state number. */
  get states(): readonly State[] {
    return this.seen
  }

  /** Estimated memory use of the states seen so far. */
  get bytes(): number {
    return this.stateBytesTotal
  }

  stateNumber(state: State): number {
    const known = this.stateNumbers.get(state)
    if (known !== undefined) return known
    const number = this.seen.length
    this.seen.push(state)
    this.stateNumbers.set(state, number)
    this.stateBytesTotal += stateBytes + (typeof state === 'string' ? 2 * state.length : 0)
    return number
  }

  private shapeNumber({ f, args, result }: Operation): number {
    const name = JSON.stringify(result === undefined ? [f, args] : [f, args, result])
    const known = this.shapeNumbers.get(name)
    if (known !== undefined) return known
    const spec = this.model.functions.get(f)!
    this.shapes.push({ spec, args, result, effect: spec.effect(args, result) })
    this.shapeNumbers.set(name, this.shapes.length - 1)
    return this.shapes.length - 1
  }
}

function eventsOf(operations: readonly Operation[]): Int32Array {
  const events: number[] = []
  operations.forEach(({ returnedAt }, index) => {
    events.push(index << 1)
    if (returnedAt !== Number.POSITIVE_INFINITY) events.push((index << 1) | 1)
  })
  const indexOf = (event: number) => {
    const operation = operations[event >> 1]!
    return event & 1 ? operation.returnedAt : operation.calledAt
  }
  return Int32Array.from(events).sort((a, b) => indexOf(a) - indexOf(b) || (a & 1) - (b & 1) || a - b)
}
