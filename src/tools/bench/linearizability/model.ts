/**
 * A model is the sequential specification of a store. It is just a table of functions, so supporting a new data type
 * requires only a new table.
 *
 * States are primitives, so equal states are `===`. A structured state must be encoded as a canonical string.
 */
import type { Value } from './operation.ts'

export type State = string | number | null

/**
 * Classifies a call with a given result, across all states. The search relies on this for pruning:
 * - `reads`: in every state, it either changes nothing or is impossible.
 * - `overwrites`: it is possible in every state and always produces the same state.
 * - `changes`: anything else. This is always correct but the slowest to search.
 */
export type Effect = 'reads' | 'overwrites' | 'changes'

export interface FunctionSpec {
  /** Shown in errors about invalid histories, such as `cas EXPECTED NEW → true | false`. */
  readonly usage: string
  readonly argsMin: number
  readonly argsMax: number
  /** Describes what is wrong with the arguments or the result (undefined if there is none), or returns null. */
  validate?(args: readonly Value[], result: Value | undefined): string | null
  /**
   * Returns the state after the call, or undefined if `result` is impossible in `state`. An undefined result matches
   * anything.
   */
  step(state: State, args: readonly Value[], result: Value | undefined): State | undefined
  effect(args: readonly Value[], result: Value | undefined): Effect
  /**
   * This method and the next two are optional and only affect speed. It returns the states that the call distinguishes.
   * In all other states the call behaves alike: it is impossible, changes nothing or leads to the same state. Null, or
   * a missing method, means that it may distinguish any two states.
   */
  distinguishes?(args: readonly Value[], result: Value | undefined): readonly State[] | null
  /** Returns the only state in which the call is possible, or undefined if no such state is known. */
  needs?(args: readonly Value[], result: Value | undefined): State | undefined
  /**
   * For a call that changes the state, returns the only state it can change to, or undefined if that could be any
   * state.
   */
  leadsTo?(args: readonly Value[], result: Value | undefined): State | undefined
}

export interface Model {
  readonly name: string
  /** The state of a key that has never been written. */
  readonly initial: State
  readonly functions: ReadonlyMap<string, FunctionSpec>
}

/** Validates a call and its result, if given. Returns a description of the error and the expected form, or null. */
export function validationError(
  model: Model,
  f: string,
  args: readonly Value[],
  result: Value | undefined,
): string | null {
  const spec = model.functions.get(f)
  if (spec === undefined) {
    return `the ${model.name} model has no function ${JSON.stringify(f)}: expected one of ${[...model.functions.keys()].join(', ')}`
  }
  if (args.length < spec.argsMin || args.length > spec.argsMax) {
    return `${f} has ${args.length} arguments: expected ${spec.usage}`
  }
  const error = spec.validate?.(args, result) ?? null
  return error === null ? null : `${error}: expected ${spec.usage}`
}
