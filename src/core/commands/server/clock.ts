import { write } from '../command.ts'

/** Carries only a timestamp. It advances the log clock to the leader's time before a read that depends on an expiry. */
export const clock = write({
  name: 'CLOCK',
  summary: 'Advances the log clock',
  usage: '',
  keys: 'none',
  isInternal: true,
  run: () => ({ kind: 'success', success: true }),
})
