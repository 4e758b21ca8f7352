import { write } from '../command.ts'

/** Changes nothing. Each replica records a digest of its rows at this entry, so that the digests can be compared. */
export const verify = write({
  name: 'VERIFY',
  summary: 'Marks an entry at which replicas compare their rows',
  usage: '',
  keys: 'none',
  isInternal: true,
  run: () => ({ kind: 'success', success: true }),
})
