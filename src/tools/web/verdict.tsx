/** The verdict at the top of the cluster view: the state, the reasons, and what to do. */
import type { Action } from '../../base/api/health/findings.ts'
import type { Verdict } from '../../base/api/health/verdict.ts'
import { Command } from './parts.tsx'

const titles = { healthy: 'Healthy', degraded: 'Degraded', unavailable: 'Unavailable' } as const
const tones = { healthy: 'good', degraded: 'warning', unavailable: 'bad' } as const

export function VerdictBanner({ verdict: { state, summary, findings } }: { readonly verdict: Verdict }) {
  const reasons = findings.map(({ message }) => message).join('; ')
  return (
    <section class={`statement ${tones[state]}`}>
      <h1 aria-live="polite">
        {titles[state]}
        {reasons !== '' && <span class="reasons">{`${state === 'healthy' ? ', but' : ':'} ${reasons}`}</span>}
      </h1>
      <p>{summary}</p>
      {findings.length > 0 && <Actions actions={findings.flatMap(({ actions }) => actions)} />}
    </section>
  )
}

export function Actions({ actions }: { readonly actions: readonly Action[] }) {
  return (
    <ul class="steps">
      {actions.map(({ text, command }) => (
        <li key={text + command}>
          {text} {command !== undefined && <Command words={command} />}
        </li>
      ))}
    </ul>
  )
}
