/** Copies the committed offsets of native and Kafka consumer groups. Nothing reports commits, so they are polled. */
import { isDeepStrictEqual } from 'node:util'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { restoreGroup } from '../../restore/restore-group.ts'
import { batchesOf, offsetsPerCallMax } from '../../restore/streams/restore-streams.ts'
import type { StreamsContext } from './context.ts'
import type { Offsets } from './ports.ts'
import { callsMax, groupsOf, run } from './reads.ts'
import type { StreamMirror } from './stream-mirror.ts'

export class GroupsCopy {
  private readonly context: StreamsContext
  /** The destination's offsets in the copied streams, or null if they must be read. */
  private written: ReadonlyMap<string, Offsets> | null = null

  constructor(context: StreamsContext) {
    this.context = context
  }

  /** The offsets that the last `write` has left in the destination. */
  get offsets(): ReadonlyMap<string, Offsets> {
    return this.written ?? new Map()
  }

  forget(): void {
    this.written = null
  }

  /** Offsets in other streams than those of `mirrors` are left out. */
  async write(all: ReadonlyMap<string, Offsets>, mirrors: readonly StreamMirror[]): Promise<void> {
    const { target, failures } = this.context
    const copies = mirrors.map(({ copy }) => copy)
    const parts = new Map(mirrors.flatMap(each => each.parts.map(part => [part.name, part])))
    const written = this.written ?? (await groupsOf(target, copies))
    const ids = new Map(copies.map(({ name, id }) => [name, Number(id)]))
    const after = new Map<string, Offsets>()
    this.forget()
    await inParallel([...new Set([...all.keys(), ...written.keys()])], callsMax.narrow, async group => {
      const name = Buffer.from(group, 'latin1')
      const wanted = new Map([...(all.get(group) ?? [])].filter(([, { stream }]) => ids.has(stream)))
      for (const [at, each] of wanted)
        wanted.set(at, { ...each, offset: parts.get(at)?.positionOf(each.offset) ?? each.offset })
      const write = () => this.writeGroup(name, ids, wanted, written.get(group)).then(() => wanted)
      const offsets = (await failures.attempt(`group ${quote(name)}`, write)) ?? written.get(group)
      if (offsets?.size) after.set(group, offsets)
    })
    this.written = after
  }

  private async writeGroup(
    name: Buffer,
    ids: ReadonlyMap<string, number>,
    wanted: Offsets,
    written: Offsets = new Map(),
  ): Promise<void> {
    const { target, ledger } = this.context
    const changed = [...wanted].filter(([at, offset]) => !isDeepStrictEqual(offset, written.get(at)))
    if (changed.length > 0) {
      await ledger.add('groups', [name])
      const line = { group: jsonOf(name), offsets: changed.map(([, offset]) => offset) }
      await restoreGroup(line, { run: (command, args) => run(target, command, args) }, ids, null)
    }
    const removed = [...written].filter(([at, { stream }]) => !wanted.has(at) && ids.has(stream))
    if (removed.length === 0 || (await ledger.among('groups', [name])).length === 0) return
    for (const some of batchesOf(removed, offsetsPerCallMax)) {
      const args = some.flatMap(([, { stream, partition }]) => [`${ids.get(stream)}`, `${partition}`, 'NONE'])
      await run(target, 'GROUP.RESET', [name, 'FORCE', ...args])
    }
    // It may have offsets in streams that were not copied.
    if ((await run<unknown[]>(target, 'GROUP.OFFSETS', [name])).length > 0) return
    await run(target, 'GROUP.DELETE', [name, 'FORCE'])
    await ledger.remove('groups', [name])
  }
}
