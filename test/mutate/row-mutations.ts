/** Mutations of how rows are held in memory, and of the two forms of a collection. */
import type { Mutation } from './mutations.ts'

export const rowMutations: readonly Mutation[] = [
  {
    name: 'halves-miss-a-changed-row',
    reason: 'The children of a doubling keep an old copy of a row that has changed behind their scan.',
    file: 'src/core/keyspace/doubling/halves.ts',
    find: 'if (!isSame) this.replace(child, row, old, wanted)',
    replace: 'if (!isSame && old === undefined) this.replace(child, row, old, wanted)',
    needsDoubling: true,
  },
  {
    name: 'halves-misplace-elements',
    reason: 'The elements of a collection go to the child of a doubling that does not have its key.',
    file: 'src/core/keyspace/doubling/owners.ts',
    find: '(low! > 0 ? 1 : 0) | (high! > 0 ? 2 : 0)',
    replace: '(low! > 0 ? 2 : 0) | (high! > 0 ? 1 : 0)',
    needsDoubling: true,
  },
  {
    name: 'memtable-lends-its-bytes',
    reason: 'A read gets a view of the memtable, which the next write of that row overwrites.',
    file: 'src/storage/state/memtable.ts',
    find: 'transientCopy(memory.bytes, at, at + length)',
    replace: 'memory.bytes.subarray(at, at + length)',
  },
  {
    name: 'frozen-memory-freed-early',
    reason: 'The memory of a frozen memtable is freed when its commit starts, while reads still need it.',
    file: 'src/storage/state/state.ts',
    find: 'await this.base.commit(this.replica, frozen, meta)',
    replace:
      'const blocks = [...frozen.pack()]; frozen.release(); await this.base.commit(this.replica, { pack: () => blocks }, meta)',
  },
  {
    name: 'grown-row-stays-in-place',
    reason: 'A value that has grown by a few bytes overwrites the start of the next row.',
    file: 'src/storage/state/row-memory.ts',
    find: 'if (needed > table[columns * row + 1]!) {',
    replace: 'if (needed > table[columns * row + 1]! + 4) {',
  },
  {
    name: 'slices-without-a-draft',
    reason:
      'The slices of a large write change the shard itself, so a read between two of them sees part of the write.',
    file: 'src/core/commands/machine/sliced-writes.ts',
    find: 'const root = new Keyspace(draft)',
    replace: 'const root = new Keyspace(rows)',
  },
  {
    name: 'conversion-drops-expiry',
    reason: 'A collection loses its expiry when it outgrows its header row.',
    file: 'src/core/keyspace/types/forms.ts',
    find: 'header.expiresAtMs = packed.expiresAtMs',
    replace: '',
  },
  {
    name: 'conversion-loses-element',
    reason: 'A list loses its first element when it outgrows its header row.',
    file: 'src/core/keyspace/types/lists.ts',
    find: 'items.cursor(0, items.count, 1)',
    replace: 'items.cursor(Math.min(1, items.count), items.count, 1)',
  },
  {
    name: 'conversion-not-stored',
    reason: 'A push converts a list, but stores the header that it had before.',
    file: 'src/core/keyspace/types/lists.ts',
    find: 'list.push(values, end)\n    this.keys.store(name, list.header)',
    replace: 'list.push(values, end)\n    this.keys.store(name, found.header)',
  },
  {
    name: 'restore-keeps-expired-key',
    reason: 'A restore that keeps existing keys takes an expired one for existing.',
    file: 'src/core/commands/keys/image-commands.ts',
    find: 'header !== undefined && keys.isLive(header)',
    replace: 'header !== undefined',
  },
  {
    name: 'restored-expiry-not-indexed',
    reason: 'A restored key has an expiry that no sweep will find.',
    file: 'src/core/commands/keys/image-commands.ts',
    find: 'for (const [beside, value] of rowsBesideHeader(name, header)) rows.put(beside, value)',
    replace: '',
  },
]
