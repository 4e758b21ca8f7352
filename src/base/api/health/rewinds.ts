/** How `status`, the web UI and `restore` describe an unfinished rewind. */
import type { Rewind } from '../../gen/roundhouse/v1/admin.ts'

/** A running rewind reports to the cluster this often. */
export const rewindRenewalMs = 2_000
const silentMsMax = 10_000

/** Whether the command of a rewind has stopped reporting. Both times are by the cluster's clock. */
export const isInterrupted = (seenMs: number, timeMs: number) => timeMs - seenMs > silentMsMax

/** The ways to end it, as the actions of a finding. */
export function rewindActions({ phase, resumeCommand, undoCommand }: Rewind) {
  const giveUp = ['restore', '--give-up']
  if (phase === 'releasing')
    return [{ text: 'Its changes are final. To serve clients, run:', command: giveUp }]
  return [
    { text: 'To complete it, run:', command: resumeCommand },
    ...(undoCommand.length === 0 ? [] : [{ text: 'To undo it, run:', command: undoCommand }]),
    phase === 'holding'
      ? { text: 'It has changed nothing yet. To cancel it, run:', command: giveUp }
      : { text: 'To serve clients a mix of both states instead, run:', command: giveUp },
  ]
}

export function rewindFinding(rewind: Rewind, timeMs = 0n) {
  const severity = 'unavailable' as const
  const actions = rewindActions(rewind)
  if (isInterrupted(Number(rewind.seenMs), Number(timeMs))) {
    const message = 'a rewind was interrupted, and client requests are rejected until it ends'
    return { code: 'rewind_interrupted', severity, message, actions }
  }
  const message = 'client requests wait while a rewind is in progress'
  const advice = { text: 'The following applies only if its command has stopped.' }
  return { code: 'rewinding', severity, message, actions: [advice, ...actions] }
}
