/** The reply of PUBLISH in a script. The message is sent only after the commit, so its receivers are counted in advance. */
import { Glob } from '../shared/glob.ts'

/** The subscribers of the whole cluster by name, as far as a node knows them. It can be sent to another thread. */
export type SubscriberCounts = Readonly<
  Record<'channel' | 'pattern' | 'sharded', ReadonlyMap<string, number>>
>

const compiled = new WeakMap<SubscriberCounts, Map<string, Glob>>()

export function receiversOf(counts: SubscriberCounts, channel: string, isSharded: boolean): number {
  if (isSharded) return counts.sharded.get(channel) ?? 0
  const globs = compiled.get(counts) ?? new Map<string, Glob>()
  compiled.set(counts, globs)
  // Patterns that have lost their subscribers must not accumulate.
  if (globs.size > 2 * counts.pattern.size) globs.clear()
  let receivers = counts.channel.get(channel) ?? 0
  for (const [pattern, count] of counts.pattern) {
    const glob = globs.get(pattern) ?? new Glob(pattern)
    globs.set(pattern, glob)
    if (glob.matches(channel)) receivers += count
  }
  return receivers
}
