/** Searches a partition with some state for each key. If the keys do not fit in memory, it takes one pass per range of their hashes. */
import { crc32 } from '../../../base/lib/crc.ts'

const hashCount = 2 ** 32
const entryBytes = 128
const bytesMaxDefault = 64 * 1024 * 1024

/** Replaces the state of a key, or forgets the key if `change` returns undefined. It ignores the keys of other passes. */
export type UpdateKey<State> = (key: Buffer, change: (state?: State) => State | undefined) => void

/** Returns the first result of `pass`, which reads the whole partition. `states` yields those of its keys at that moment. */
export async function inKeyPasses<State, Result>(
  pass: (update: UpdateKey<State>, states: () => State[]) => Promise<Result | undefined>,
  bytesMax = bytesMaxDefault,
): Promise<Result | undefined> {
  for (let [from, to] = [0, hashCount]; from < hashCount; [from, to] = [to, 2 * to - from]) {
    const states = new Map<string, State>()
    let bytes = 0
    const forget = (name: string) => {
      if (states.delete(name)) bytes -= entryBytes + name.length
    }
    const update: UpdateKey<State> = (key, change) => {
      const [hash, name] = [crc32(key), key.toString('latin1')]
      if (hash < from || hash >= to) return
      const state = change(states.get(name))
      if (state === undefined) return forget(name)
      if (states.size < states.set(name, state).size) bytes += entryBytes + name.length
      while (bytes > bytesMax && to - from > 1) {
        to = Math.ceil((from + to) / 2)
        for (const each of states.keys()) if (crc32(Buffer.from(each, 'latin1')) >= to) forget(each)
      }
    }
    const result = await pass(update, () => [...states.values()])
    if (result !== undefined) return result
  }
  return undefined
}
