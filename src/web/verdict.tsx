/** The verdict at the top of the cluster view: the state, the reasons, and what to do. */
import type { Action } from '../api/health/findings.ts'
import type { Verdict } from '../api/health/verdict.ts'
import { Command } from './parts.tsx'

const titles = { healthy: 'Healthy', degraded: 'Degraded', unavailable: 'Unavailable' } as const
const tones = { healthy: 'good', degraded: 'warning', unavailable: 'bad' } as const

/** `hints` are shown if there are no findings. */
export function VerdictBanner({
  verdict,
  hints,
}: {
  readonly verdict: Verdict
  readonly hints: readonly Action[]
}) {
  const { state, summary, findings } = verdict
  const reasons = findings.map(({ message }) => message).join('; ')
  const actions = findings.length === 0 ? hints : findings.flatMap(finding => finding.actions)
  return (
    <section class={`statement ${tones[state]}`}>
      <h1 aria-live="polite">
        {titles[state]}
        {reasons !== '' && `${state === 'healthy' ? ', but' : ':'} ${reasons}`}
      </h1>
      <p>{summary}</p>
      {actions.length > 0 && (
        <ul class="steps">
          {actions.map(({ text, command }) => (
            <li key={text + command}>
              {text} {command !== undefined && <Command words={command} />}
            </li>
          ))}
        </ul>
      )}
    </section>
  )
}
