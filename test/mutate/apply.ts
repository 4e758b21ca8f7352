import type { Mutation } from './mutations.ts'

/** Returns the mutated source. Throws unless the text to replace occurs exactly once. */
export function applyMutation({ name, file, find, replace }: Mutation, source: string): string {
  const at = source.indexOf(find)
  if (at === -1) throw new Error(`${name}: ${file} no longer contains ${JSON.stringify(find)}`)
  if (source.includes(find, at + 1))
    throw new Error(`${name}: ${JSON.stringify(find)} occurs more than once in ${file}`)
  return source.slice(0, at) + replace + source.slice(at + find.length)
}
