/** One mutation for each safety rule of idempotent producers. */
import type { Mutation } from './mutations.ts'

const file = 'src/keyspace/streams/producers.ts'

export const producerMutations: readonly Mutation[] = [
  {
    name: 'producer-starts-anywhere',
    reason: "A producer's second batch overtakes its failed first one, which is then lost.",
    file,
    find: 'if (sequence !== 0) this.rejectUnknown',
    replace: 'if (sequence < 0) this.rejectUnknown',
  },
  {
    name: 'producer-skips-batch',
    reason: 'A batch is appended although the one before it is missing.',
    file,
    find: 'if (sequence !== expected)',
    replace: 'if (sequence < expected)',
  },
  {
    name: 'producer-duplicate-appended',
    reason: 'A batch that is sent again is appended again.',
    file,
    find: 'if (original !== null) return original',
    replace: 'if (original !== null) return append()',
  },
  {
    name: 'producer-window-short',
    reason: 'A partition remembers too few batches, and rejects the retry of one whose response was lost.',
    file,
    find: 'batchesMax: 5,',
    replace: 'batchesMax: 2,',
  },
  {
    name: 'producer-not-fenced',
    reason: 'A late batch of an abandoned epoch is appended after records of the new one.',
    file,
    find: 'if (epoch < current)',
    replace: 'if (epoch < 0)',
  },
]
