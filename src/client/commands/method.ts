/** The description of a typed method, from which both the client and its pipelines define the method itself. */
import type { KeyPositions, ResultKind } from '../../base/api/command-facts.ts'
import type { Input } from '../core/input.ts'
import { commandFacts } from './generated/facts.ts'

export interface CommandFacts {
  readonly access: 'read' | 'write'
  readonly keys: KeyPositions
}

export interface MethodSpec<Args extends readonly unknown[], Kind extends ResultKind> extends CommandFacts {
  /** The name of the command that the method sends. */
  readonly name: string
  readonly reply: Kind
  /** Converts the method's parameters to the command's arguments. Throws TypeError. */
  readonly args: (...args: Args) => readonly Input[]
}

export interface AnyMethodSpec extends MethodSpec<readonly unknown[], ResultKind> {
  /** The overload that applies if the call has a count as its second argument. */
  readonly counted?: AnyMethodSpec
}

type Facts = typeof commandFacts

export type WriteName = {
  [Name in keyof Facts]: Facts[Name]['access'] extends 'write' ? Name : never
}[keyof Facts]

export function method<Name extends keyof Facts, Args extends readonly unknown[], Kind extends ResultKind>(
  name: Name,
  reply: Kind,
  args: (...args: Args) => readonly Input[],
): MethodSpec<Args, Kind> & { readonly access: Facts[Name]['access'] } {
  const { access, keys } = commandFacts[name]
  return { name, access, keys, reply, args }
}

/** A method with two overloads: `lpop(key)` returns one element, and `lpop(key, count)` returns a list. */
export function withCount<Single, Counted>(single: Single, counted: Counted): Single & { counted: Counted } {
  return { ...single, counted }
}

const factsByName: ReadonlyMap<string, CommandFacts> = new Map(Object.entries(commandFacts))

/**
 * A command that this client does not know, such as one of a later release, is sent as a write to the key in its first argument. That is
 * safe for every command.
 */
export function factsOf(name: string): CommandFacts {
  return factsByName.get(name) ?? { access: 'write', keys: 'first' }
}
